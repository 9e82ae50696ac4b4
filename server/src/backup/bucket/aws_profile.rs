//! The config and credentials files that AWS's own tools read.

use std::collections::BTreeMap;

use super::environment::{file, label, variable};

/// The section `AWS_PROFILE` of one file.
#[derive(Default)]
pub(super) struct Profile(BTreeMap<String, String>);

impl Profile {
    pub(super) fn config() -> Result<Self, String> {
        Self::read("AWS_CONFIG_FILE", "config")
    }

    pub(super) fn credentials() -> Result<Self, String> {
        Self::read("AWS_SHARED_CREDENTIALS_FILE", "credentials")
    }

    /// Reads the file that a variable names, or else `~/.aws/NAME` if that can be read.
    fn read(file_variable: &str, name: &str) -> Result<Self, String> {
        let text = match variable(&[file_variable]) {
            Some(path) => file(file_variable, &path)?,
            None => variable(&["HOME"])
                .and_then(|home| std::fs::read_to_string(format!("{home}/.aws/{name}")).ok())
                .unwrap_or_default(),
        };
        Ok(Self(parse(&text, variable(&["AWS_PROFILE"]).as_deref().unwrap_or("default"))))
    }

    pub(super) fn get(&self, key: &str) -> Option<String> {
        self.0.get(key).cloned()
    }

    /// The first of these variables, or else the profile's key.
    pub(super) fn setting(&self, variables: &[&str], key: &str) -> Option<String> {
        variable(variables).or_else(|| self.get(key))
    }

    pub(super) fn region(&self) -> Result<String, String> {
        let region = self.setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
        label("AWS_REGION", region.unwrap_or_else(|| "us-east-1".into()))
    }

    /// The URL of one of AWS's services in the region.
    pub(super) fn default_endpoint(&self, service: &str) -> Result<String, String> {
        let region = self.region()?;
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        Ok(format!("https://{service}.{region}.{domain}"))
    }
}

fn parse(text: &str, name: &str) -> BTreeMap<String, String> {
    let (mut profile, mut is_wanted) = (BTreeMap::new(), false);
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
