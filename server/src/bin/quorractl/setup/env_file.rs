//! Lines of `NAME=VALUE`. They are read as people write them, and written so that systemd and a shell
//! agree about their meaning.

/// The characters that a backslash protects within double quotes.
const ESCAPED: [char; 4] = ['\\', '"', '$', '`'];

/// Why a line is invalid. No message quotes the line, which may hold a secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum SyntaxError {
    #[error("expected NAME=VALUE, or a comment that begins with #")]
    NoAssignment,
    #[error(
        "a value must be on one line, and entirely within plain quotes if it has spaces or quotes"
    )]
    Quotes,
    #[error("variables and commands are not expanded. Write the value itself, in single quotes")]
    Expansion,
    #[error("it has an invisible or invalid character. Save the file as plain UTF-8")]
    Encoding,
}

/// The name and the value. None for a blank line or a comment.
pub(super) fn parse(line: &str) -> Result<Option<(&str, String)>, SyntaxError> {
    let line = line.trim_start_matches('\u{feff}').trim();
    if line.is_empty() || line.starts_with(['#', ';']) && !line.contains('\0') {
        return Ok(None);
    }
    if line
        .contains(|c: char| c.is_control() && c != '\t' || "\u{200b}\u{feff}\u{fffd}".contains(c))
    {
        return Err(SyntaxError::Encoding);
    }
    let line = line.strip_prefix("export ").unwrap_or(line);
    let (name, text) = line.split_once('=').ok_or(SyntaxError::NoAssignment)?;
    let name = name.trim();
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c)) {
        return Err(SyntaxError::NoAssignment);
    }
    let is_comment = text.starts_with(char::is_whitespace) && text.trim().starts_with('#');
    Ok(Some((name, if is_comment { String::new() } else { unquote(text.trim())? })))
}

fn unquote(text: &str) -> Result<String, SyntaxError> {
    let (mut rest, mut value) = (text.chars().peekable(), String::new());
    let quote = rest.next_if(|c| matches!(c, '"' | '\''));
    loop {
        match (rest.next(), quote) {
            (next, _) if next == quote => break,
            (Some(c), None) if c.is_whitespace() => break,
            (None, _) | (Some('"' | '\'' | '\\' | '“' | '”' | '‘' | '’'), None) => {
                return Err(SyntaxError::Quotes);
            }
            (Some('$' | '`'), None | Some('"')) => return Err(SyntaxError::Expansion),
            (Some('\\'), Some('"')) => {
                value.push(rest.next_if(|c| ESCAPED.contains(c)).unwrap_or('\\'));
            }
            (Some(c), _) => value.push(c),
        }
    }
    match rest.find(|c| !c.is_whitespace()) {
        None | Some('#') => Ok(value),
        Some(_) => Err(SyntaxError::Quotes),
    }
}

/// The last value that a file gives to a variable.
pub(super) fn value(file: &str, name: &str) -> Option<String> {
    let mut all = file.lines().rev().filter_map(|line| parse(line).ok()?);
    all.find(|it| it.0 == name).map(|it| it.1)
}

pub(super) fn line(name: &str, value: &str) -> String {
    if value.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+:,=@[]".contains(c)) {
        return format!("{name}={value}\n");
    }
    let escaped = ESCAPED.iter().fold(value.to_owned(), |it, c| it.replace(*c, &format!("\\{c}")));
    format!("{name}=\"{escaped}\"\n")
}

pub(super) fn variable(flag: &str) -> String {
    format!("ETCD_{}", flag.to_uppercase().replace('-', "_"))
}
