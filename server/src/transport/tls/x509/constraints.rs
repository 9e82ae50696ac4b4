//! Name constraints (RFC 5280, 4.2.1.10): the names for which a CA may issue certificates.

use std::net::IpAddr;

use x509_parser::prelude::{GeneralName, GeneralSubtree, NameConstraints};

use super::names::{Name, address, is_domain, is_malformed, mailbox};

/// The constraints of one CA. The default allows every name.
#[derive(Debug, Default)]
pub(super) struct Constraints {
    permitted: Vec<Subtree>,
    excluded: Vec<Subtree>,
    /// Some constraints are of types that Go does not enforce, such as directory names.
    pub(super) has_unknown_types: bool,
}

#[derive(Debug)]
enum Subtree {
    Dns(String),
    /// A whole address, or a domain.
    Email(String),
    /// The domain of the URI's host.
    Uri(String),
    Network {
        address: IpAddr,
        prefix: u32,
    },
}

impl Constraints {
    /// Returns none if the extension is malformed.
    pub(super) fn read(extension: &NameConstraints<'_>) -> Option<Self> {
        let (permitted, excluded) = (&extension.permitted_subtrees, &extension.excluded_subtrees);
        if permitted.is_none() && excluded.is_none() {
            return None;
        }
        let mut read = Self::default();
        read.permitted = read.subtrees(permitted.as_deref().unwrap_or_default())?;
        read.excluded = read.subtrees(excluded.as_deref().unwrap_or_default())?;
        Some(read)
    }

    fn subtrees(&mut self, subtrees: &[GeneralSubtree<'_>]) -> Option<Vec<Subtree>> {
        let domain =
            |text: &str| is_domain(text.strip_prefix('.').unwrap_or(text)).then(|| text.into());
        let mut read = Vec::new();
        for subtree in subtrees {
            read.push(match &subtree.base {
                GeneralName::DNSName(name) => Subtree::Dns(domain(name)?),
                GeneralName::RFC822Name(email) if email.contains('@') => {
                    Subtree::Email(mailbox(email).map(|_| (*email).into())?)
                }
                GeneralName::RFC822Name(name) => Subtree::Email(domain(name)?),
                GeneralName::URI(name) if name.parse::<IpAddr>().is_ok() => return None,
                GeneralName::URI(name) => Subtree::Uri(domain(name)?),
                GeneralName::IPAddress(octets) => Subtree::network(octets)?,
                other if is_malformed(other) => return None,
                _ => {
                    self.has_unknown_types = true;
                    continue;
                }
            });
        }
        Some(read)
    }

    pub(super) fn count(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    /// A name must be in no excluded subtree, and in a permitted one if there are any of its type.
    pub(super) fn allow(&self, name: &Name) -> bool {
        if self.permitted.is_empty() && self.excluded.is_empty() {
            return true;
        }
        let permitted: Vec<_> = self.permitted.iter().filter_map(|it| it.contains(name)).collect();
        let excludes = |it: &Subtree| it.contains(name) == Some(true) || it.overlaps_wildcard(name);
        is_comparable(name)
            && (permitted.is_empty() || permitted.contains(&true))
            && !self.excluded.iter().any(excludes)
    }
}

/// Whether a name has a form that can be compared with constraints. If not, a CA with any constraint may not
/// issue it.
fn is_comparable(name: &Name) -> bool {
    match name {
        Name::Dns(name) => is_domain(name),
        Name::Email(email) => mailbox(email).is_some(),
        Name::Uri { host, .. } => {
            let is_address = host.starts_with('[') || host.parse::<IpAddr>().is_ok();
            !host.is_empty() && is_domain(host) && !is_address
        }
        // An IPv4 address in IPv6 form would escape the IPv4 constraints.
        Name::Address(address) => *address == address.to_canonical(),
    }
}

impl Subtree {
    /// `octets` is an address followed by a mask.
    fn network(octets: &[u8]) -> Option<Self> {
        let (base, mask) = octets.split_at(octets.len() / 2);
        let (address, mask) = (address(base)?, leading_bits(address(mask)?));
        let prefix = mask.leading_ones();
        (prefix == mask.count_ones()).then_some(Self::Network { address, prefix })
    }

    /// Returns none if the name is of another type.
    fn contains(&self, name: &Name) -> Option<bool> {
        Some(match (self, name) {
            (Self::Dns(domain), Name::Dns(name)) => is_within(name, domain),
            (Self::Uri(domain), Name::Uri { host, .. }) => is_within(host, domain),
            (Self::Email(constraint), Name::Email(email)) => {
                let (local, host) = mailbox(email)?;
                match mailbox(constraint) {
                    Some((only, domain)) => local == only && host.eq_ignore_ascii_case(domain),
                    None => is_within(host, constraint),
                }
            }
            (Self::Network { address, prefix }, Name::Address(other)) => {
                let common = (leading_bits(*address) ^ leading_bits(*other)).leading_zeros();
                address.is_ipv4() == other.is_ipv4() && common >= *prefix
            }
            _ => return None,
        })
    }

    /// Whether the name is a wildcard that can stand for this domain.
    fn overlaps_wildcard(&self, name: &Name) -> bool {
        let (domain, name) = match (self, name) {
            (Self::Dns(domain), Name::Dns(name))
            | (Self::Uri(domain), Name::Uri { host: name, .. }) => (domain, name.as_str()),
            (Self::Email(domain), Name::Email(email)) if !domain.contains('@') => {
                (domain, email.rsplit('@').next().unwrap_or_default())
            }
            _ => return false,
        };
        let parents = name.split_once('.').zip(domain.split_once('.'));
        name.starts_with('*') && parents.is_some_and(|((_, a), (_, b))| a.eq_ignore_ascii_case(b))
    }
}

/// `example.org` contains itself and its subdomains, `.example.org` only the subdomains.
fn is_within(name: &str, domain: &str) -> bool {
    let (name, domain) = (name.to_ascii_lowercase(), domain.to_ascii_lowercase());
    name.strip_suffix(&domain).is_some_and(|labels| {
        domain.is_empty() || domain.starts_with('.') || labels.is_empty() || labels.ends_with('.')
    })
}

/// The bits of an address, starting at the most significant bit of the result.
fn leading_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subtree_permits_or_excludes_exactly_the_names_in_it() {
        use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
        let network = || IPAddress(&[10, 1, 0, 0, 255, 255, 0, 0]);
        // The subtree, the name, and the results if the subtree is permitted and if it is excluded.
        for (base, name, expected) in [
            (DNSName("a.org"), DNSName("x.A.org"), [true, false]),
            (DNSName("a.org"), DNSName("xa.org"), [false, true]),
            (DNSName(".a.org"), DNSName("a.org"), [false, true]),
            (DNSName("x.a.org"), DNSName("*.a.org"), [false, false]),
            (DNSName("a.org"), URI("spiffe://b.org/x"), [true, true]),
            (DNSName("a.org"), URI("urn:x"), [false, false]),
            (URI("a.org"), URI("spiffe://a.org:1/x"), [true, false]),
            (URI("a.org"), URI("spiffe://b.org/a.org"), [false, true]),
            (URI("a.org"), URI("spiffe://10.0.0.1/"), [false, false]),
            (RFC822Name("a.org"), RFC822Name("x@a.org"), [true, false]),
            (RFC822Name("x@a.org"), RFC822Name("\"x\"@A.org"), [true, false]),
            (RFC822Name("x@a.org"), RFC822Name("y@a.org"), [false, true]),
            (RFC822Name("a.org"), RFC822Name("x@*.org"), [false, false]),
            (network(), IPAddress(&[10, 1, 2, 3]), [true, false]),
            (network(), IPAddress(&[10, 0, 2, 3]), [false, true]),
            (
                network(),
                IPAddress(&[10, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]),
                [false, true],
            ),
        ] {
            let subtrees = || Some(vec![GeneralSubtree { base: base.clone() }]);
            let name = Name::read_all(&[name]).expect("a valid name").remove(0);
            let allowed = [(subtrees(), None), (None, subtrees())].map(|(permitted, excluded)| {
                let extension =
                    NameConstraints { permitted_subtrees: permitted, excluded_subtrees: excluded };
                Constraints::read(&extension).expect("valid constraints").allow(&name)
            });
            assert_eq!(allowed, expected, "{base} {name}");
        }
    }
}
