//! `--peer-secret-file`: the shared secret with which members authenticate each other.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Once;

use quorra_core::peer_key::PeerKey;

use crate::flags::Config;
use crate::transport::urls::{Scheme, Url};

/// The minimum length of the secret. A shorter one could be guessed.
const SECRET_BYTES_MIN: usize = 16;
/// A larger file is not a secret.
const SECRET_BYTES_MAX: usize = 64 << 10;

/// Derives the peer key from the secret file. Without a file, warns if a peer listener is unencrypted and
/// reachable from other hosts.
///
/// # Errors
/// If the file is unreadable, or the secret is too short or too long.
pub fn read(config: &Config) -> Result<Option<PeerKey>, String> {
    if let Some(key) = given(config)? {
        return Ok(Some(key));
    }
    if let Some(url) = config.listen_peer_urls.iter().find(|url| is_open(url)) {
        log::warn!(
            "peer traffic on {url} is not encrypted, so an attacker who can read it can \
             impersonate a member. Set --peer-secret-file, or use TLS (--peer-cert-file, \
             --peer-client-cert-auth)"
        );
    }
    Ok(None)
}

/// Like `read`, but does not warn about unencrypted listeners.
pub(crate) fn given(config: &Config) -> Result<Option<PeerKey>, String> {
    let Some(path) = &config.security.peer_secret_file else { return Ok(None) };
    let text =
        text(path).map_err(|reason| format!("--peer-secret-file {}: {reason}", path.display()))?;
    if let Some(addition) = invisible_addition(&text) {
        static WARNED: Once = Once::new();
        WARNED.call_once(|| {
            log::warn!(
                path:% = path.display();
                "--peer-secret-file has {addition}, which counts as part of the secret. If peers \
                 refuse this member, copy the file from one of them without an editor"
            );
        });
    }
    Ok(Some(PeerKey::of_text(&text)))
}

/// Describes invisible bytes that an editor may have added to the secret. They are not stripped, because
/// earlier versions keep them, and would derive a different key from the same file.
fn invisible_addition(text: &[u8]) -> Option<&'static str> {
    match text {
        [0xef, 0xbb, 0xbf, ..] => Some("a UTF-8 byte order mark (BOM)"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("a UTF-16 byte order mark (BOM)"),
        _ if !text.is_ascii() => None,
        [first, ..] if first.is_ascii_whitespace() => Some("leading white space"),
        _ => text.contains(&b'\r').then_some("a Windows line ending (CRLF)"),
    }
}

/// The secret without the newline that editors and `echo` put behind it.
fn text(path: &Path) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    File::open(path)
        .and_then(|file| file.take(SECRET_BYTES_MAX as u64 + 1).read_to_end(&mut text))
        .map_err(|error| error.to_string())?;
    text.truncate(text.trim_ascii_end().len());
    if text.len() < SECRET_BYTES_MIN {
        return Err(format!("the secret must have at least {SECRET_BYTES_MIN} bytes"));
    }
    if text.len() > SECRET_BYTES_MAX {
        return Err(format!("the secret must have at most {SECRET_BYTES_MAX} bytes"));
    }
    Ok(text)
}

/// Whether this URL is unencrypted and reachable from other hosts.
fn is_open(url: &Url) -> bool {
    url.scheme == Scheme::Http
        && url.bind_address().is_ok_and(|address| !address.ip().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_secret_is_refused() {
        let path = std::env::temp_dir().join(format!("quorra-secret-{}", std::process::id()));
        let read = |content: &[u8]| {
            std::fs::write(&path, content).expect("a file");
            text(&path)
        };
        assert_eq!(read(b"0123456789abcdef\r\n"), Ok(b"0123456789abcdef".to_vec()));
        assert_eq!(
            read(b"0123456789abcde\n"),
            Err("the secret must have at least 16 bytes".into())
        );
        let long = vec![b'x'; SECRET_BYTES_MAX + 9];
        assert_eq!(read(&long), Err("the secret must have at most 65536 bytes".into()));
        std::fs::remove_file(&path).expect("the file goes");
        assert!(text(&path).is_err());
    }

    #[test]
    fn what_an_editor_adds_is_named() {
        for (text, name) in [("\u{feff}a", "BOM"), ("\na", "white space"), ("a\r\nb", "CRLF")] {
            assert!(invisible_addition(text.as_bytes()).is_some_and(|it| it.contains(name)));
        }
        assert_eq!(invisible_addition(b"a b\nc"), None);
    }

    #[test]
    fn only_plain_text_that_leaves_the_machine_is_open() {
        let rows = [
            ("http://10.0.0.1:1", true),
            ("http://0.0.0.0:1", true),
            ("https://10.0.0.1:1", false),
            ("http://localhost:1", false),
            ("http://[::1]:1", false),
            ("unix:///a", false),
        ];
        for (url, expected) in rows {
            let urls = Url::parse_list(url).expect("a good URL");
            assert_eq!(is_open(&urls[0]), expected, "{url}");
        }
    }
}
