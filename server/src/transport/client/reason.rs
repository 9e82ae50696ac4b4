//! Why a server could not be reached, in the words of etcd's clients.

use std::io;

use super::ClientError;

/// Whether the server was reached, but one side does not trust the other.
#[must_use]
pub fn is_distrust(error: &ClientError) -> bool {
    match error {
        // TLS streams report every TLS failure as `InvalidData`.
        ClientError::Dial(_, error) | ClientError::Io(error) => {
            error.kind() == io::ErrorKind::InvalidData
        }
        ClientError::Malformed(_) => false,
    }
}

/// Formats an error as Go's HTTP client does.
#[must_use]
pub fn describe(error: &ClientError) -> String {
    match error {
        ClientError::Dial(address, reason) if is_distrust(error) => {
            format!("tls: {address}: {reason}")
        }
        ClientError::Io(reason) if is_distrust(error) => format!("tls: {reason}"),
        ClientError::Dial(address, error) => format!("dial tcp {address}: {}", dial_reason(error)),
        ClientError::Io(error) => system_error(error),
        ClientError::Malformed(reason) => (*reason).to_string(),
    }
}

fn dial_reason(error: &io::Error) -> String {
    let reason = system_error(error);
    match error.raw_os_error() {
        Some(_) => format!("connect: {reason}"),
        None => reason,
    }
}

/// The system's reason in the words of Go's `syscall`: lower case, without its number.
#[must_use]
pub fn system_error(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::TimedOut {
        return "i/o timeout".to_string();
    }
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut characters = text.chars();
    characters
        .next()
        .map(|first| first.to_ascii_lowercase())
        .into_iter()
        .chain(characters)
        .collect()
}
