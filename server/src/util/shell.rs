//! Words of shell commands that are printed for an operator to copy.

/// `text` as one word, in single quotes if it needs any.
#[must_use]
pub fn quote(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:,".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_text_back() {
        for text in ["", "/app/", "a b", "it's $HOME; `id` *\n"] {
            let command = format!("set -- {}; printf '%s:%s' $# \"$1\"", quote(text));
            let output = std::process::Command::new("sh").args(["-c", &command]).output();
            assert_eq!(output.expect("there is a shell").stdout, format!("1:{text}").as_bytes());
        }
    }
}
