//! Notifications to the service manager, as described in sd_notify(3).

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use crate::system::os;

/// Sends a state such as `READY=1` to `NOTIFY_SOCKET`, if that variable is set.
pub(super) fn notify(state: &str) {
    let socket = std::env::var_os("NOTIFY_SOCKET").unwrap_or_default();
    if !socket.is_empty()
        && let Err(error) = send(&socket, state)
    {
        log::warn!(
            socket:% = socket.display(), error:% = error;
            "cannot send {state} to the service manager; check NOTIFY_SOCKET"
        );
    }
}

/// `socket` is a path, or `@` followed by a name in the abstract namespace.
fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => os::abstract_address(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(format!("{state}\n").as_bytes(), &address).map(drop)
}

#[cfg(all(test, not(portable)))]
mod tests {
    use super::*;
    use crate::util::scratch::Scratch;

    #[test]
    fn the_state_reaches_abstract_sockets_and_socket_files() {
        let scratch = Scratch::new("notify");
        std::fs::create_dir_all(&scratch.0).expect("a directory for the test");
        let (name, path) =
            (format!("quorra-notify-{}", std::process::id()), scratch.0.join("socket"));
        for (variable, address) in [
            (format!("@{name}").into(), os::abstract_address(name.as_bytes())),
            (path.clone().into_os_string(), SocketAddr::from_pathname(&path)),
        ] {
            let manager = UnixDatagram::bind_addr(&address.expect("a short name")).expect("unused");
            send(&variable, "READY=1").expect("the manager listens");
            let mut message = [0; 16];
            let length = manager.recv(&mut message).expect("a message");
            assert_eq!(&message[..length], b"READY=1\n");
        }
    }
}
