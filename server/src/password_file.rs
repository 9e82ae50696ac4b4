//! Files that hold one password.

use std::io;
use std::path::Path;

/// The password in a file, without the byte order mark and the line ends that editors add.
///
/// # Errors
/// If the file cannot be read, is not UTF-8, or does not have exactly one line.
pub fn read(path: &Path) -> io::Result<String> {
    let text = std::fs::read_to_string(path)?;
    parse(&text).map(String::from).map_err(io::Error::other)
}

fn parse(text: &str) -> Result<&str, &'static str> {
    match text.strip_prefix('\u{feff}').unwrap_or(text).trim_end_matches(['\r', '\n']) {
        "" => Err("the file is empty"),
        lines if lines.contains(['\r', '\n']) => Err("the file must have only one line"),
        password => Ok(password),
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_what_editors_add_is_removed() {
        for text in [" a:b ", " a:b \n", "\u{feff} a:b \r\n\r\n"] {
            assert_eq!(parse(text), Ok(" a:b "));
        }
        assert_eq!(parse("\n"), Err("the file is empty"));
        assert_eq!(parse("# root\nsecret\n"), Err("the file must have only one line"));
    }
}
