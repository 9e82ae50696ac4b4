//! Files that hold one password.

use std::io;
use std::path::Path;

/// The password in a file, without the byte order mark, line ends and blank lines that editors add.
///
/// # Errors
/// If the file cannot be read, is not UTF-8, or does not have exactly one line that is not blank.
pub fn read(path: &Path) -> io::Result<String> {
    let text = std::fs::read_to_string(path)?;
    parse(&text).map(String::from).map_err(io::Error::other)
}

fn parse(text: &str) -> Result<&str, &'static str> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut lines = text.split(['\r', '\n']);
    match Vec::from_iter(lines.clone().filter(|line| !line.trim().is_empty()))[..] {
        [password] => Ok(password),
        // A password may consist of blanks.
        [] => lines.next().filter(|line| !line.is_empty()).ok_or("the file is empty"),
        _ => Err("the file must have only one line"),
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_what_editors_add_is_removed() {
        for text in [" a:b ", " a:b \n    \n", "\n a:b \r\n\t", " a:b \n", "\u{feff} a:b \r\n\r\n"]
        {
            assert_eq!(parse(text), Ok(" a:b "));
        }
        assert_eq!(parse("\n"), Err("the file is empty"));
        assert_eq!(parse("# root\nsecret\n"), Err("the file must have only one line"));
    }
}
