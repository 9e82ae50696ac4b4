//! Removes secrets from text that others can read: the log, usage errors and `/debug/vars`.

const HIDDEN: &str = "xxxxx";
/// Flags whose whole value is secret, besides passwords. A discovery URL contains its token.
const SECRET_FLAGS: [&str; 2] = ["discovery", "discovery-token"];

/// Hides the user and password of every URL in a text.
pub fn urls(text: &str) -> String {
    let mut parts = text.split("://");
    let first = parts.next().map(String::from);
    Vec::from_iter(first.into_iter().chain(parts.map(|it| hide(it, credentials_end(it)))))
        .join("://")
}

/// Like `urls`, for one flag's value, in which a scheme may be missing and a password may hold spaces.
fn addresses(value: &str) -> String {
    let end = |part: &str| part.rfind('@').filter(|end| part[..*end].contains(':'));
    Vec::from_iter(urls(value).split("://").map(|part| hide(part, end(part)))).join("://")
}

/// Hides the credentials in a usage error, which repeats a rejected value in quotes or as one word.
pub(crate) fn usage(text: &str) -> String {
    let redact = |(place, part): (usize, &str)| match place % 2 {
        0 => part.split_inclusive([' ', '\n']).map(addresses).collect(),
        _ => addresses(part),
    };
    urls(text).split_inclusive(['\'', '"']).enumerate().map(redact).collect()
}

fn hide(text: &str, end: Option<usize>) -> String {
    end.map_or_else(|| text.to_string(), |end| format!("{HIDDEN}{}", &text[end..]))
}

/// The position of the `@` that ends the credentials, in the text after a scheme. Passwords are
/// often not escaped, so they may contain `/` and `@`.
fn credentials_end(text: &str) -> Option<usize> {
    let end = text.split(char::is_whitespace).next()?.rfind('@')?;
    let is_in_path = text[..end].split_once('/').is_some_and(|(host, _)| {
        !host.contains('@')
            && host.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_ok())
    });
    (!is_in_path).then_some(end)
}

/// Hides the secrets in a command line, whether a value follows `=` or is the next argument.
pub fn command_line(arguments: &[String]) -> Vec<String> {
    let previous = std::iter::once("").chain(arguments.iter().map(String::as_str));
    let redact = |(previous, argument): (&str, &String)| {
        if let Some(hidden) = secret(previous, argument) {
            return hidden;
        }
        match argument.split_once('=').filter(|(flag, _)| flag.starts_with('-')) {
            Some((flag, text)) => {
                format!("{flag}={}", secret(flag, text).unwrap_or_else(|| value(text)))
            }
            None => value(argument),
        }
    };
    previous.zip(arguments).map(redact).collect()
}

/// What is shown of a flag's value, if that flag takes a secret.
fn secret(flag: &str, text: &str) -> Option<String> {
    let is_flag = flag.starts_with('-') && !flag.contains('=');
    let name = if is_flag { flag.trim_start_matches('-') } else { "" };
    if name.ends_with("-password") || SECRET_FLAGS.contains(&name) {
        return Some(HIDDEN.to_string());
    }
    let (user, _) = text.split_once(':').filter(|_| name.ends_with("-user"))?;
    Some(format!("{user}:{HIDDEN}"))
}

fn value(text: &str) -> String {
    // A query may hold a signature or a token. Before an `@`, the `?` may also be part of a password.
    match text.split_once('?').and_then(|(url, query)| Some((url, url.split_once("://")?.0, query)))
    {
        Some((_, scheme, query)) if query.contains('@') => {
            format!("{}://{HIDDEN}", addresses(scheme))
        }
        Some((url, ..)) => format!("{}?{HIDDEN}", addresses(url)),
        None => addresses(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_are_removed_from_urls() {
        assert_eq!(
            urls("a=http://u:p@h:1,b=s3://k:s/e@c@b/x y@z"),
            "a=http://xxxxx@h:1,b=s3://xxxxx@b/x y@z"
        );
        for text in ["http://h:1/a@b", "file:///a@b", "s3://bucket/a@b", "root@h"] {
            assert_eq!(urls(text), text);
        }
    }

    #[test]
    fn a_usage_error_keeps_all_but_the_credentials() {
        assert_eq!(
            usage("error: invalid value 'u:p q@h' for --a: http://u:12/p@h is not /a@b"),
            "error: invalid value 'xxxxx@h' for --a: http://xxxxx@h is not /a@b"
        );
    }

    #[test]
    fn secret_values_are_hidden_in_every_spelling() {
        let line = "quorra -discovery-password -a=b --discovery-password=c --name d \
                    --discovery-user e:f --import-password-file=g --backup-to=s3://h?i=j";
        let expected = "quorra -discovery-password xxxxx --discovery-password=xxxxx --name d \
                        --discovery-user e:xxxxx --import-password-file=g --backup-to=s3://h?xxxxx";
        assert_eq!(
            command_line(&Vec::from_iter(line.split(' ').map(String::from))).join(" "),
            expected
        );
    }

    #[test]
    fn a_flag_hides_a_password_that_is_not_escaped() {
        for (given, shown) in [
            ("u:p@h:1", "xxxxx@h:1"),
            ("https://u:12/p@h", "https://xxxxx@h"),
            ("http://u:p q@h", "http://xxxxx@h"),
            ("http://u:p?q@h", "http://xxxxx"),
            ("http://h:1/?u=a@b&token=t", "http://xxxxx"),
            ("s3://bucket/a@b", "s3://bucket/a@b"),
        ] {
            let line = ["--a".into(), given.into(), format!("--b={given}")];
            assert_eq!(command_line(&line), ["--a".into(), shown.into(), format!("--b={shown}")]);
        }
    }
}
