//! Decides which environment variables the keys become. It does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_net::proto::KeyValue;

use crate::go;
use crate::v3::config::listed;

/// Linux's limit for `NAME=VALUE` and its terminator.
const VARIABLE_BYTES_MAX: usize = 128 << 10;
/// The limit on the total size of the variables. It is half of Linux's usual limit, which must also cover the
/// arguments and the inherited variables.
const TOTAL_BYTES_MAX: usize = 1 << 20;

/// The variables that keys may not set by default. They make a loader, shell or interpreter run other code,
/// redirect connections, or change which certificates are trusted.
const PROTECTED: &str = "\
    PATH HOME SHELL USER LOGNAME PWD TMPDIR EDITOR VISUAL PAGER BROWSER LESSOPEN LESSCLOSE XDG_* \
    LD_* DYLD_* GLIBC_TUNABLES GCONV_PATH LOCPATH NLSPATH HOSTALIASES RES_OPTIONS LOCALDOMAIN \
    IFS ENV BASH_* BASHOPTS SHELLOPTS CDPATH FPATH GLOBIGNORE PROMPT_COMMAND PS0 PS1 PS2 PS4 ZDOTDIR \
    PYTHONPATH PYTHONHOME PYTHONSTARTUP PYTHONUSERBASE PYTHONWARNINGS PYTHONINSPECT PYTHONBREAKPOINT \
    PYTHONPLATLIBDIR PYTHONPYCACHEPREFIX PERL5* PERLLIB RUBYOPT RUBYLIB GEM_HOME GEM_PATH BUNDLE_GEMFILE \
    NODE_OPTIONS NODE_PATH NODE_EXTRA_CA_CERTS NODE_TLS_REJECT_UNAUTHORIZED NPM_CONFIG_* \
    CLASSPATH JAVA_HOME JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS DOTNET_STARTUP_HOOKS CORECLR_* \
    LUA_INIT* LUA_PATH* LUA_CPATH* PHPRC PHP_INI_SCAN_DIR ERL_FLAGS ERL_AFLAGS ERL_ZFLAGS \
    GIT_SSH* GIT_CONFIG* GIT_EXEC_PATH GIT_ASKPASS GIT_EXTERNAL_DIFF GIT_PROXY_COMMAND SSH_ASKPASS \
    OPENSSL_* SSL_CERT_FILE SSL_CERT_DIR SSLKEYLOGFILE CURL_CA_BUNDLE REQUESTS_CA_BUNDLE \
    HTTP_PROXY HTTPS_PROXY ALL_PROXY NO_PROXY ETCDCTL_*";

pub(super) type Variables = BTreeMap<String, Bytes>;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadVariable {
    #[error("needs a name of letters, digits, _, -, . and / that does not begin with a digit")]
    Name,
    #[error("has a NUL byte in its value")]
    Nul,
    #[error("exceeds {} KiB", VARIABLE_BYTES_MAX >> 10)]
    TooLarge,
    #[error("brings all variables above {} MiB", TOTAL_BYTES_MAX >> 20)]
    TotalTooLarge,
    #[error("would set {}, as {} does", .0, go::quote(.1))]
    Duplicate(String, Bytes),
}

#[derive(Debug, thiserror::Error)]
#[error(
    "these keys cannot be environment variables. Change them, or leave them out with --exclude:{}",
    listed(.0.iter().map(|(key, reason)| format!("{} {reason}", go::quote(key))))
)]
pub(super) struct BadVariables(Vec<(Bytes, BadVariable)>);

#[derive(Default)]
pub(super) struct Rules<'a> {
    /// The protected names that keys may set.
    pub(super) allowed: Vec<&'a str>,
    pub(super) keeps_case: bool,
    pub(super) is_raw: bool,
}

impl Rules<'_> {
    /// The variables for some prefixes with their keys, and a warning for each protected name.
    pub(super) fn apply(
        &self,
        layers: &[(&str, Vec<KeyValue>)],
    ) -> Result<(Variables, Vec<String>), BadVariables> {
        let (mut winners, mut bad) = (BTreeMap::new(), Vec::new());
        for (prefix, pairs) in layers {
            let mut layer = BTreeMap::new();
            for pair in pairs {
                let Some(name) = self.name(&pair.key[prefix.len()..]) else {
                    bad.push((pair.key.clone(), BadVariable::Name));
                    continue;
                };
                if let Some(other) = layer.insert(name.clone(), pair) {
                    bad.push((pair.key.clone(), BadVariable::Duplicate(name, other.key.clone())));
                }
            }
            winners.append(&mut layer);
        }
        let (mut variables, mut warnings, mut total) = (Variables::new(), Vec::new(), 0);
        for (name, KeyValue { key, value, .. }) in winners {
            if is_protected(&name) && !self.allowed.contains(&name.as_str()) {
                let key = go::quote(key);
                warnings.push(format!(
                    "skipped {key}, because {name} is protected. To set it, add --allow {name}"
                ));
                continue;
            }
            let value = self.value(value);
            let size = name.len() + value.len() + 2;
            // The kernel's limit also counts each variable's pointer in `envp`.
            let new_total = total + size + size_of::<usize>();
            if value.contains(&0) {
                bad.push((key.clone(), BadVariable::Nul));
            } else if size > VARIABLE_BYTES_MAX {
                bad.push((key.clone(), BadVariable::TooLarge));
            } else if new_total > TOTAL_BYTES_MAX {
                bad.push((key.clone(), BadVariable::TotalTooLarge));
            } else {
                total = new_total;
                variables.insert(name, value);
            }
        }
        if bad.is_empty() { Ok((variables, warnings)) } else { Err(BadVariables(bad)) }
    }

    fn name(&self, rest: &[u8]) -> Option<String> {
        rest.first().filter(|first| !first.is_ascii_digit())?;
        let convert = |byte: &u8| match char::from(*byte) {
            '/' | '-' | '.' | '_' => Some('_'),
            it if !it.is_ascii_alphanumeric() => None,
            it if self.keeps_case => Some(it),
            it => Some(it.to_ascii_uppercase()),
        };
        rest.iter().map(convert).collect()
    }

    /// The variable's value for a key's value: without the byte order mark and the final line end of a text
    /// file.
    fn value(&self, value: &Bytes) -> Bytes {
        if self.is_raw {
            return value.clone();
        }
        let text = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
        value.slice_ref(
            text.strip_suffix(b"\r\n").or_else(|| text.strip_suffix(b"\n")).unwrap_or(text),
        )
    }
}

/// Whether the name matches `PROTECTED`. Case is ignored, because some programs also read the lowercase
/// names.
fn is_protected(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    PROTECTED
        .split(' ')
        .any(|it| it.strip_suffix('*').map_or(it == name, |start| name.starts_with(start)))
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::*;

    fn pair(name: &str, value: &str) -> KeyValue {
        KeyValue {
            key: format!("/{name}").into(),
            value: value.to_owned().into(),
            ..Default::default()
        }
    }

    #[test]
    fn each_bad_key_has_its_reason() {
        let large = "x".repeat(VARIABLE_BYTES_MAX);
        let rows = [
            ("", ""),
            ("1", ""),
            ("a=b", ""),
            ("a-b", ""),
            ("A/b", ""),
            ("n", "\0"),
            ("o", &large),
        ];
        let many = (0..9).map(|number| pair(&format!("p{number}"), &large[20..]));
        let pairs = rows.iter().map(|(name, value)| pair(name, value)).chain(many).collect();
        let BadVariables(bad) = Rules::default().apply(&[("/", pairs)]).expect_err("bad keys");
        use BadVariable::*;
        let expected = [
            Name,
            Name,
            Name,
            Duplicate("A_B".into(), "/a-b".into()),
            Nul,
            TooLarge,
            TotalTooLarge,
        ];
        assert_eq!(Vec::from_iter(bad.into_iter().map(|(_, reason)| reason)), expected);
    }

    proptest! {
        #[test]
        fn the_last_prefix_wins_and_only_allowed_names_are_overridden(
            layers in prop::collection::vec(
                btree_map("a|b-c|path|paths|ldap|ld/preload|Ld\\.audit", ("[ x$\n]{0,2}x|", "(\r?\n)?"), 0..4),
                1..4,
            ),
            allows_path: bool,
        ) {
            let mut expected = Variables::new();
            for (name, (value, _)) in layers.iter().flatten() {
                expected.insert(name.to_uppercase().replace(['-', '/', '.'], "_"), value.clone().into());
            }
            let skipped = expected.extract_if(.., |it, _| it.starts_with("LD_") || it == "PATH" && !allows_path).count();
            let layers = Vec::from_iter(layers.into_iter().map(|layer| {
                ("/", layer.into_iter().map(|(name, (value, end))| pair(&name, &(value + &end))).collect())
            }));
            let rules = Rules { allowed: Vec::from_iter(allows_path.then_some("PATH")), ..Rules::default() };
            let (variables, warnings) = rules.apply(&layers)?;
            prop_assert_eq!((variables, warnings.len()), (expected, skipped));
        }
    }
}
