//! The config and credentials files that AWS's own tools read.

use std::collections::BTreeMap;

use super::environment::{file, label, variable};

#[derive(Debug, thiserror::Error)]
#[error(
    "the AWS profile names [services {0}], which is missing or empty. Add it to the config file"
)]
pub(super) struct MissingServices(String);

/// The section `AWS_PROFILE` of one file, and the `services` section that it names.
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
        let name = variable(&["AWS_PROFILE"]);
        let mut profile = parse(&text, name.as_deref().unwrap_or("default"));
        if let Some(name) = profile.get("services") {
            let services = parse(&text, &format!("services {name}"));
            profile.extend(services.into_iter().map(|(key, it)| (format!("services.{key}"), it)));
        }
        Ok(Self(profile))
    }

    pub(super) fn get(&self, key: &str) -> Option<String> {
        self.0.get(key).cloned()
    }

    /// The first of these variables, or else the profile's key.
    pub(super) fn setting(&self, variables: &[&str], key: &str) -> Option<String> {
        variable(variables).or_else(|| self.get(key))
    }

    /// The configured URL of a service, in the order of AWS's tools.
    pub(super) fn endpoint(&self, service: &str) -> Result<Option<String>, MissingServices> {
        let own = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
        let key = format!("services.{service}.endpoint_url");
        match (self.setting(&[&own, "AWS_ENDPOINT_URL"], &key), self.get("services")) {
            (None, Some(name)) if !self.0.keys().any(|key| key.starts_with("services.")) => {
                Err(MissingServices(name))
            }
            (url, _) => Ok(url.or_else(|| self.get("endpoint_url"))),
        }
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

/// The keys of the section `name`. A key indented below `SERVICE =` is returned as `SERVICE.KEY`. Keys below
/// `s3 =` are also returned without that prefix.
fn parse(text: &str, name: &str) -> BTreeMap<String, String> {
    let (mut profile, mut is_wanted) = (BTreeMap::new(), false);
    let mut service: Option<(usize, String)> = None;
    for line in text.trim_start_matches('\u{feff}').lines() {
        let (indent, line) = (line.len() - line.trim_start().len(), line.trim());
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let section =
                Vec::from_iter(section.split_whitespace()).join(" ").replace(['"', '\''], "");
            is_wanted = section.strip_prefix("profile ").unwrap_or(&section) == name;
            service = None;
        } else if let Some((key, value)) = line.split_once(['=', ':'])
            && is_wanted
            && !line.starts_with(['#', ';'])
        {
            let key = key.trim().to_ascii_lowercase();
            service = service.filter(|(outer, _)| indent > *outer);
            let Some(value) = value.split_whitespace().next().filter(|it| !["#", ";"].contains(it))
            else {
                service.get_or_insert((indent, key));
                continue;
            };
            if let Some((_, service)) = &service {
                profile.insert(format!("{service}.{key}"), value.into());
            }
            if service.as_ref().is_none_or(|(_, service)| service.starts_with("s3")) {
                profile.insert(key, value.into());
            }
        }
    }
    profile
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_keys_belong_to_their_service() {
        let text = "[default]\nendpoint_url: http://all\nsts =\n  endpoint_url = http://sts\nregion: a\n\
                    s3 =\n  addressing_style = path\n[services own]\ns3 =\n\tendpoint_url = http://s3";
        let profile = parse(text, "default");
        let values = ["endpoint_url", "region", "addressing_style"].map(|key| &profile[key]);
        assert_eq!(values, ["http://all", "a", "path"]);
        assert_eq!(parse(text, "services own")["s3.endpoint_url"], "http://s3");
    }

    #[test]
    fn a_profile_is_read_as_people_write_it() {
        let text = "\u{feff}[default]\r\nregion=a\r\n[profile ours] # backups\r\n# region = b\r\n\
                    REGION = c ; near\r\nkey = x=y=\r\n[other]\r\nregion = d";
        assert_eq!(parse(text, "default")["region"], "a");
        assert_eq!([&parse(text, "ours")["region"], &parse(text, "ours")["key"]], ["c", "x=y="]);
        assert!(parse(text, "none").is_empty());
    }
}
