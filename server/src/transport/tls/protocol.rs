//! Versions and cipher suites, by the names that etcd's flags have for them.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, ProtocolVersion, SupportedProtocolVersion};

use super::provider::provider;

/// Suites that Go has and rustls does not: RSA key exchange, and CBC. A list may name them, but
/// they are never offered.
const LEGACY_SUITES: [&str; 8] = [
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
];

/// Go's suites with practical attacks. They are never offered either, and a list that names
/// nothing else is refused.
const BROKEN_SUITES: [&str; 8] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

/// A TLS version that flags can select.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// TLS 1.2
    Tls12,
    /// TLS 1.3
    Tls13,
}

impl Version {
    /// Parses a flag's value; an empty one gives `None`. The error message matches etcd's.
    pub fn parse(text: &str) -> Result<Option<Self>, String> {
        match text {
            "" => Ok(None),
            "TLS1.2" => Ok(Some(Self::Tls12)),
            "TLS1.3" => Ok(Some(Self::Tls13)),
            _ => Err(format!("unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)")),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Tls12 => "TLS1.2",
            Self::Tls13 => "TLS1.3",
        }
    }
}

/// The TLS versions and cipher suites that may be negotiated.
#[derive(Clone, Debug)]
pub struct Protocol {
    versions: Vec<&'static SupportedProtocolVersion>,
    provider: Arc<CryptoProvider>,
}

impl Default for Protocol {
    fn default() -> Self {
        Self {
            versions: vec![&rustls::version::TLS12, &rustls::version::TLS13],
            provider: Arc::new(provider()),
        }
    }
}

impl PartialEq for Protocol {
    fn eq(&self, other: &Self) -> bool {
        self.versions == other.versions
            && self.provider.cipher_suites == other.provider.cipher_suites
    }
}

impl Eq for Protocol {}

impl Protocol {
    /// Allows the versions from `least` to `most`, and the given cipher suites. An empty list allows all.
    ///
    /// Unlike in etcd, the list can also restrict TLS 1.3: if it names any TLS 1.3 suites, only those are
    /// used.
    pub fn new(
        least: Option<Version>,
        most: Option<Version>,
        suites: &[String],
    ) -> Result<Self, String> {
        let (least, most) = (least.unwrap_or(Version::Tls12), most.unwrap_or(Version::Tls13));
        if least > most {
            return Err(format!(
                "min version ({}) is greater than max version ({})",
                least.name(),
                most.name()
            ));
        }
        if least == Version::Tls13 && !suites.is_empty() {
            return Err("cipher suites cannot be configured when only TLS1.3 is enabled".into());
        }
        let mut protocol = Self::default();
        if !suites.is_empty() {
            protocol.provider = Arc::new(with_suites(suites)?);
        }
        let has_tls12 = protocol
            .provider
            .cipher_suites
            .iter()
            .any(|suite| suite.version().version == ProtocolVersion::TLSv1_2);
        protocol.versions.retain(|version| match version.version {
            ProtocolVersion::TLSv1_2 => least == Version::Tls12 && has_tls12,
            _ => most == Version::Tls13,
        });
        match protocol.versions.is_empty() {
            true => Err("--cipher-suites names no supported suite of TLS 1.2, and \
                         --tls-max-version forbids TLS 1.3. Add an ECDHE suite with AES-GCM or \
                         ChaCha20, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
                .into()),
            false => Ok(protocol),
        }
    }

    /// A warning if `suites`, the list that was given to `new`, names cipher suites that are never offered.
    pub(crate) fn skipped_suites_warning(&self, suites: &[String]) -> Option<String> {
        let skipped: Vec<_> =
            suites.iter().map(String::as_str).filter(|it| is_skipped(it)).collect();
        let consequence = match self.versions.contains(&&rustls::version::TLS12) {
            true => "The other suites in the list are used.",
            false => "No suite of TLS 1.2 remains, so clients and peers must use TLS 1.3.",
        };
        (!skipped.is_empty()).then(|| {
            format!(
                "--cipher-suites: ignoring {}, because RSA key exchange, CBC, 3DES and RC4 are \
                 not supported. {consequence}",
                skipped.join(", ")
            )
        })
    }

    pub(super) fn versions(&self) -> &[&'static SupportedProtocolVersion] {
        &self.versions
    }

    pub(super) fn provider(&self) -> Arc<CryptoProvider> {
        self.provider.clone()
    }
}

/// Whether `name` is Go's (and IANA's) name for the suite. Only rustls uses the prefix `TLS13`. Go also
/// accepts the two `POLY1305` suites without the suffix `_SHA256`.
fn is_named(suite: CipherSuite, name: &str) -> bool {
    let Some(own) = suite.as_str() else { return false };
    let right = own.replacen("TLS13_", "TLS_", 1);
    right == name || (name.ends_with("_POLY1305") && right == format!("{name}_SHA256"))
}

fn is_skipped(name: &str) -> bool {
    LEGACY_SUITES.contains(&name) || BROKEN_SUITES.contains(&name)
}

fn with_suites(names: &[String]) -> Result<CryptoProvider, String> {
    let mut provider = provider();
    let known = provider.cipher_suites.clone();
    let all_are_broken = names.iter().all(|name| BROKEN_SUITES.contains(&name.as_str()));
    for name in names.iter().filter(|name| all_are_broken || !is_skipped(name)) {
        if !known.iter().any(|suite| is_named(suite.suite(), name)) {
            let all: Vec<_> = known
                .iter()
                .filter_map(|suite| suite.suite().as_str())
                .map(|name| name.replacen("TLS13_", "TLS_", 1))
                .collect();
            return Err(format!(
                "unexpected TLS cipher suite {name:?}; quorra has {}",
                all.join(", ")
            ));
        }
    }
    let named = |suite: CipherSuite| names.iter().any(|name| is_named(suite, name));
    let is_tls13 = |version| version == ProtocolVersion::TLSv1_3;
    let tls13_is_chosen =
        known.iter().any(|suite| is_tls13(suite.version().version) && named(suite.suite()));
    provider.cipher_suites.retain(|suite| {
        named(suite.suite()) || (is_tls13(suite.version().version) && !tls13_is_chosen)
    });
    Ok(provider)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suites(names: &[&str]) -> Result<Vec<&'static str>, String> {
        let names: Vec<_> = names.iter().map(|name| (*name).to_string()).collect();
        let protocol = Protocol::new(None, None, &names)?;
        let suites = protocol.provider.cipher_suites.iter();
        Ok(suites.filter_map(|suite| suite.suite().as_str()).collect())
    }

    #[test]
    fn suites_have_gos_names() {
        assert_eq!(
            suites(&[
                "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
                "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            ]),
            Ok(vec![
                "TLS13_AES_256_GCM_SHA384",
                "TLS13_AES_128_GCM_SHA256",
                "TLS13_CHACHA20_POLY1305_SHA256",
                "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
                "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            ])
        );
        assert_eq!(suites(&["TLS_AES_128_GCM_SHA256"]), Ok(vec!["TLS13_AES_128_GCM_SHA256"]));
        let error = suites(&["TLS_AES_128_GCM_SHA256", "AES256-SHA"]).expect_err("OpenSSL's name");
        assert!(error.starts_with("unexpected TLS cipher suite \"AES256-SHA\""));
        assert!(error.contains("quorra has TLS_AES_256_GCM_SHA384, "), "{error}");
    }

    /// GHSA-5x4g-q5rc-36jp: etcd could be told to use RC4, 3DES and CBC.
    #[test]
    fn weak_suites_cannot_be_asked_for() {
        for cipher in ["RC4_128_SHA", "3DES_EDE_CBC_SHA", "AES_128_CBC_SHA256"] {
            for exchange in ["RSA", "ECDHE_RSA", "ECDHE_ECDSA"] {
                let name = format!("TLS_{exchange}_WITH_{cipher}");
                assert!(suites(&[&name]).is_err(), "{name}");
            }
        }
    }

    #[test]
    fn versions_have_a_range() {
        let versions = |least: &str, most: &str| {
            Protocol::new(Version::parse(least)?, Version::parse(most)?, &[])
                .map(|protocol| protocol.versions.len())
        };
        assert_eq!(versions("", ""), Ok(2));
        assert_eq!(versions("TLS1.2", "TLS1.2"), Ok(1));
        assert_eq!(versions("TLS1.3", ""), Ok(1));
        for (least, most, error) in [
            ("TLS1.3", "TLS1.2", "min version (TLS1.3) is greater than max version (TLS1.2)"),
            ("SSL3", "", "unexpected TLS version \"SSL3\" (must be one of: TLS1.2, TLS1.3)"),
        ] {
            assert_eq!(versions(least, most), Err(error.into()));
        }
        let suite = ["TLS_AES_128_GCM_SHA256".to_string()];
        assert!(Protocol::new(Some(Version::Tls13), None, &suite).is_err());
        assert!(Protocol::new(None, Some(Version::Tls12), &suite).is_err());
    }

    #[test]
    fn unsupported_suites_of_go_are_skipped_with_a_warning() {
        let modern = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        for old in LEGACY_SUITES.into_iter().chain(BROKEN_SUITES) {
            assert_eq!(suites(&[old, modern]), suites(&[modern]), "{old}");
        }
        let names = [LEGACY_SUITES[0].to_string()];
        let protocol = Protocol::new(None, None, &names).expect("TLS 1.3 remains");
        assert_eq!(protocol.versions, [&rustls::version::TLS13]);
        let warning = protocol.skipped_suites_warning(&names).expect("a warning");
        assert!(warning.contains(&names[0]) && warning.ends_with("must use TLS 1.3."), "{warning}");
        assert!(Protocol::new(None, Some(Version::Tls12), &names).is_err());
        assert_eq!(protocol.skipped_suites_warning(&[modern.into()]), None);
    }
}
