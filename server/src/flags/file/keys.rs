//! The keys of a config file, and the flags that they stand for.

use crate::flags::table::{self, Flag};

const CLIENT_SECURITY: &str = "client-transport-security";
const PEER_SECURITY: &str = "peer-transport-security";
/// Go's own field names. They are the only way to name a CRL in etcd's config file.
const CLIENT_TLS_INFO: &str = "clienttlsinfo";
const PEER_TLS_INFO: &str = "peertlsinfo";
const SOCKET: &str = "socket-options";
const DISCOVERY: &str = "discovery-config";
const DISCOVERY_CLIENT: &str = "discovery-config.client";
const DISCOVERY_SECURE: &str = "discovery-config.client.secure";
const DISCOVERY_AUTH: &str = "discovery-config.client.auth";

/// The paths of all sections.
const SECTIONS: [&str; 9] = [
    CLIENT_SECURITY,
    PEER_SECURITY,
    CLIENT_TLS_INFO,
    PEER_TLS_INFO,
    SOCKET,
    DISCOVERY,
    DISCOVERY_CLIENT,
    DISCOVERY_SECURE,
    DISCOVERY_AUTH,
];

/// Section, key and flag. If a flag has several rows, the configuration reference shows the first.
const NESTED: &[(&str, &str, &str)] = &[
    (CLIENT_SECURITY, "cert-file", "cert-file"),
    (CLIENT_SECURITY, "key-file", "key-file"),
    (CLIENT_SECURITY, "client-cert-file", "client-cert-file"),
    (CLIENT_SECURITY, "client-key-file", "client-key-file"),
    (CLIENT_SECURITY, "client-cert-auth", "client-cert-auth"),
    (CLIENT_SECURITY, "trusted-ca-file", "trusted-ca-file"),
    (CLIENT_SECURITY, "auto-tls", "auto-tls"),
    (CLIENT_SECURITY, "allowed-cn", "client-cert-allowed-cn"),
    (CLIENT_SECURITY, "allowed-cns", "client-cert-allowed-cn"),
    (CLIENT_SECURITY, "allowed-hostname", "client-cert-allowed-hostname"),
    (CLIENT_SECURITY, "allowed-hostnames", "client-cert-allowed-hostname"),
    (CLIENT_SECURITY, "crl-file", "client-crl-file"),
    (PEER_SECURITY, "cert-file", "peer-cert-file"),
    (PEER_SECURITY, "key-file", "peer-key-file"),
    (PEER_SECURITY, "client-cert-file", "peer-client-cert-file"),
    (PEER_SECURITY, "client-key-file", "peer-client-key-file"),
    (PEER_SECURITY, "client-cert-auth", "peer-client-cert-auth"),
    (PEER_SECURITY, "trusted-ca-file", "peer-trusted-ca-file"),
    (PEER_SECURITY, "auto-tls", "peer-auto-tls"),
    (PEER_SECURITY, "allowed-cn", "peer-cert-allowed-cn"),
    (PEER_SECURITY, "allowed-cns", "peer-cert-allowed-cn"),
    (PEER_SECURITY, "allowed-hostname", "peer-cert-allowed-hostname"),
    (PEER_SECURITY, "allowed-hostnames", "peer-cert-allowed-hostname"),
    (PEER_SECURITY, "crl-file", "peer-crl-file"),
    (PEER_SECURITY, "skip-client-san-verification", "peer-skip-client-san-verification"),
    (CLIENT_TLS_INFO, "crlfile", "client-crl-file"),
    (PEER_TLS_INFO, "crlfile", "peer-crl-file"),
    (SOCKET, "reuse-address", "socket-reuse-address"),
    (SOCKET, "reuse-port", "socket-reuse-port"),
    (DISCOVERY, "token", "discovery-token"),
    (DISCOVERY_CLIENT, "endpoints", "discovery-endpoints"),
    (DISCOVERY_CLIENT, "dial-timeout", "discovery-dial-timeout"),
    (DISCOVERY_CLIENT, "request-timeout", "discovery-request-timeout"),
    (DISCOVERY_CLIENT, "keepalive-time", "discovery-keepalive-time"),
    (DISCOVERY_CLIENT, "keepalive-timeout", "discovery-keepalive-timeout"),
    (DISCOVERY_SECURE, "cert", "discovery-cert"),
    (DISCOVERY_SECURE, "key", "discovery-key"),
    (DISCOVERY_SECURE, "cacert", "discovery-cacert"),
    (DISCOVERY_SECURE, "insecure-transport", "discovery-insecure-transport"),
    (DISCOVERY_SECURE, "insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
    (DISCOVERY_AUTH, "username", "discovery-user"),
    (DISCOVERY_AUTH, "password", "discovery-password"),
];

/// How similar a known key must be to be suggested, from 0 to 1.
const SIMILARITY_MIN: f64 = 0.4;

/// What a key stands for.
pub(super) enum Key {
    Flag(Flag),
    Section(&'static str),
    /// A key that etcd accepts, but that has no effect in etcd or in Quorra.
    Unused,
}

/// All keys of a section; the empty section is the top level, which takes every flag's name.
fn of_section(section: &str) -> impl Iterator<Item = (&'static str, Key)> {
    let sections = SECTIONS.into_iter().filter_map(move |path| {
        let (parent, key) = path.rsplit_once('.').unwrap_or(("", path));
        (parent == section).then_some((key, Key::Section(path)))
    });
    let nested = NESTED.iter().filter(move |row| row.0 == section);
    let nested = nested.filter_map(|&(_, key, flag)| Some((key, Key::Flag(table::find(flag)?))));
    let top = table::all().filter(move |flag| section.is_empty() && flag.name != "config-file");
    let unused =
        (section == CLIENT_SECURITY).then_some(("skip-client-san-verification", Key::Unused));
    sections.chain(nested).chain(top.map(|flag| (flag.name, Key::Flag(flag)))).chain(unused)
}

/// Looks a key up. Letter case does not matter, as in etcd.
pub(super) fn find(section: &str, key: &str) -> Option<Key> {
    of_section(section).find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, key)| key)
}

/// The key of the section that is most like an unknown one.
pub(super) fn nearest(section: &str, key: &str) -> Option<&'static str> {
    let key: String = key.to_ascii_lowercase().chars().take(100).collect();
    let similarity = |name: &str| {
        // A key that gained or lost a prefix, such as `ca-file`, is closer than its spelling says.
        let is_suffix = name.ends_with(&format!("-{key}")) || key.ends_with(&format!("-{name}"));
        strsim::normalized_damerau_levenshtein(name, &key) + if is_suffix { 0.5 } else { 0.0 }
    };
    of_section(section)
        .map(|(name, _)| (name, similarity(name)))
        .filter(|(_, similarity)| *similarity >= SIMILARITY_MIN)
        .max_by(|left, right| left.1.total_cmp(&right.1))
        .map(|(name, _)| name)
}

/// Whether a section configures TLS for clients or peers.
pub(super) fn is_about_security(section: &str) -> bool {
    [CLIENT_SECURITY, PEER_SECURITY, CLIENT_TLS_INFO, PEER_TLS_INFO].contains(&section)
}

/// `SECTION.KEY` for a flag that belongs into a section.
pub(in crate::flags) fn nested_path(flag: &str) -> Option<String> {
    NESTED.iter().find(|row| row.2 == flag).map(|(section, key, _)| format!("{section}.{key}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_nested_key_names_a_flag() {
        for (section, key, name) in NESTED {
            assert!(matches!(find(section, key), Some(Key::Flag(flag)) if flag.name == *name));
        }
    }
}
