//! The settings for S3, from the variables and files that AWS's own tools read.
//!
//! Nothing here asks a metadata service or STS, so roles of instances and pods do not work.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rusty_s3::Credentials;

type Profile = BTreeMap<String, String>;

fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// A setting from the first of these variables, or else from `~/.aws/config`.
pub(super) fn setting(variables: &[&str], key: &str) -> Result<Option<String>, String> {
    match variables.iter().find_map(|name| variable(name)) {
        Some(value) => Ok(Some(value)),
        None => Ok(profile("AWS_CONFIG_FILE", "config")?.remove(key)),
    }
}

/// Read for each request, so that a file can be replaced while the member runs.
pub(super) fn credentials() -> Result<Credentials, String> {
    let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
    let mut found = names.map(|name| variable(&name.to_uppercase()));
    for (variable, file) in
        [("AWS_SHARED_CREDENTIALS_FILE", "credentials"), ("AWS_CONFIG_FILE", "config")]
    {
        if found[..2] == [None, None] {
            let mut profile = profile(variable, file)?;
            found = names.map(|name| profile.remove(name));
        }
    }
    match found {
        [Some(key), Some(secret), None] => Ok(Credentials::new(key, secret)),
        [Some(key), Some(secret), Some(token)] => {
            Ok(Credentials::new_with_token(key, secret, token))
        }
        _ => Err("no credentials for S3 were found. Set AWS_ACCESS_KEY_ID and \
                  AWS_SECRET_ACCESS_KEY, or name a file in AWS_SHARED_CREDENTIALS_FILE"
            .into()),
    }
}

/// The profile `AWS_PROFILE` in the file that a variable names, or in `~/.aws/FILE` if that can be read.
fn profile(file_variable: &str, file: &str) -> Result<Profile, String> {
    let text = match variable(file_variable).map(PathBuf::from) {
        Some(path) => std::fs::read_to_string(&path)
            .map_err(|error| format!("{file_variable}={}: {error}", path.display()))?,
        None => variable("HOME")
            .and_then(|home| std::fs::read_to_string(Path::new(&home).join(".aws").join(file)).ok())
            .unwrap_or_default(),
    };
    Ok(parse(&text, variable("AWS_PROFILE").as_deref().unwrap_or("default")))
}

fn parse(text: &str, name: &str) -> Profile {
    let (mut profile, mut is_wanted) = (Profile::new(), false);
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_wanted = section.strip_prefix("profile ").unwrap_or(section).trim() == name;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_wanted)
            && let Some(value) = value.split_whitespace().next()
        {
            profile.insert(key.trim().to_ascii_lowercase(), value.into());
        }
    }
    profile
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_read_as_people_write_it() {
        let text = "\u{feff}[default]\r\nregion=a\r\n[profile ours] # backups\r\n# region = b\r\n\
                    REGION = c ; near\r\nkey = x=y=\r\n[other]\r\nregion = d";
        assert_eq!(parse(text, "default")["region"], "a");
        assert_eq!([&parse(text, "ours")["region"], &parse(text, "ours")["key"]], ["c", "x=y="]);
        assert!(parse(text, "none").is_empty());
    }
}
