//! The search for a valid chain from a certificate to a trusted CA.

use rustls::{CertificateError, Error};

use super::{Certificate, policies, refusal};

/// Limits the work that an unauthenticated client can cause, and the length of a chain. Go has the
/// same limit.
const CANDIDATES_MAX: usize = 100;
/// Limits the comparisons of names and policies, over all chains that are tried in one handshake.
const COMPARISONS_MAX: usize = 250_000;
/// Comparing long names counts as one extra comparison per this many bytes.
const BYTES_PER_COMPARISON: usize = 256;

/// The role in which a certificate is presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Server,
    Client,
}

/// Checks that a chain leads from `leaf`, through any of `intermediates`, to one of `trusted`.
/// `now` is in seconds since 1970.
pub(crate) fn verify(
    leaf: &Certificate,
    intermediates: &[Certificate],
    trusted: &[Certificate],
    purpose: Purpose,
    now: i64,
) -> Result<(), Error> {
    // `check_usable` checks this too, but only rustls's own error variant sends the "expired" alert.
    leaf.check_validity(now)?;
    leaf.check_usable(now).map_err(refusal)?;
    if trusted.iter().any(|trusted| trusted.der == leaf.der) {
        return check_chain(&[leaf], purpose).map_err(refusal);
    }
    let mut search = Search {
        intermediates,
        trusted,
        purpose,
        now,
        candidates: 0,
        comparisons: 0,
        failure: None,
    };
    match search.extend(&[leaf]) {
        true => Ok(()),
        false => Err(match search.failure {
            Some((_, reason)) => refusal(reason),
            None => CertificateError::UnknownIssuer.into(),
        }),
    }
}

struct Search<'a> {
    intermediates: &'a [Certificate],
    trusted: &'a [Certificate],
    purpose: Purpose,
    now: i64,
    /// How many issuers have been tried.
    candidates: usize,
    comparisons: usize,
    /// The failure of the chain that got furthest, with its number of valid signatures.
    failure: Option<(usize, String)>,
}

impl<'a> Search<'a> {
    /// Whether `chain`, which begins with the leaf, can be completed.
    fn extend(&mut self, chain: &[&'a Certificate]) -> bool {
        let Some(child) = chain.last() else { return false };
        let trusted = self.trusted.iter().map(|issuer| (issuer, true));
        let presented = self.intermediates.iter().map(|issuer| (issuer, false));
        for (issuer, is_trusted) in trusted.chain(presented) {
            if issuer.parts.subject != child.parts.issuer || is_in(chain, issuer) {
                continue;
            }
            self.candidates += 1;
            if self.candidates > CANDIDATES_MAX {
                self.fail(usize::MAX, "the certificate chain has too many possible issuers".into());
                return false;
            }
            if let Err(reason) = check_signature(child, issuer) {
                self.fail(chain.len() - 1, reason);
                continue;
            }
            let longer = [chain, &[issuer]].concat();
            let checked = check_issuer(issuer, is_trusted, chain.len() - 1, self.now);
            let is_complete = checked.and_then(|()| match is_trusted {
                true => self.check_complete(&longer).map(|()| true),
                false => Ok(self.extend(&longer)),
            });
            match is_complete {
                Ok(true) => return true,
                Ok(false) => {}
                Err(reason) => self.fail(chain.len(), reason),
            }
        }
        false
    }

    fn check_complete(&mut self, chain: &[&Certificate]) -> Result<(), String> {
        let total = self.comparisons.saturating_add(comparisons(chain));
        if total > COMPARISONS_MAX {
            return Err(format!(
                "the certificate chain needs more than {COMPARISONS_MAX} comparisons; reissue it \
                 with fewer names, name constraints or policies"
            ));
        }
        self.comparisons = total;
        check_chain(chain, self.purpose)
    }

    fn fail(&mut self, signatures: usize, reason: String) {
        if self.failure.as_ref().is_none_or(|(most, _)| signatures > *most) {
            self.failure = Some((signatures, reason));
        }
    }
}

/// An upper estimate of the work of [`check_chain`].
fn comparisons(chain: &[&Certificate]) -> usize {
    let (mut total, mut names, mut name_bytes) = (0_usize, 0, 0);
    for link in chain {
        let subtrees = link.extensions.constraints.count();
        let bytes = subtrees * name_bytes + names * link.der.len();
        let of_names = (subtrees + 1) * names + bytes / BYTES_PER_COMPARISON;
        total = total.saturating_add(of_names + link.extensions.policies.count() * chain.len());
        names += link.extensions.names.len();
        name_bytes += link.der.len();
    }
    total
}

/// Cross-signed CAs can form a cycle, so certificates are compared by subject, key and names.
fn is_in(chain: &[&Certificate], issuer: &Certificate) -> bool {
    chain.iter().any(|link| {
        link.parts.subject == issuer.parts.subject
            && link.public_key == issuer.public_key
            && link.extensions.names == issuer.extensions.names
    })
}

fn check_signature(child: &Certificate, issuer: &Certificate) -> Result<(), String> {
    issuer.check_key()?;
    child.check_signature_algorithm()?;
    match child.is_signed_by(issuer) {
        true => Ok(()),
        false => Err(format!(
            "certificate signed by unknown authority: the CA {issuer} has the name of the issuer \
             of {child}, but its key did not make the signature"
        )),
    }
}

/// `below` is the number of intermediate CAs between `issuer` and the leaf.
fn check_issuer(
    issuer: &Certificate,
    is_trusted: bool,
    below: usize,
    now: i64,
) -> Result<(), String> {
    // A version 1 certificate cannot say that it is a CA, so it may sign only if it is trusted.
    if !issuer.parts.may_sign || !(is_trusted || issuer.extensions.is_ca) {
        return Err(format!(
            "certificate signed by unknown authority: {issuer} may not sign certificates; a CA \
             needs the basic constraint CA:TRUE and, if it has a key usage, keyCertSign"
        ));
    }
    issuer.check_usable(now)?;
    match issuer.extensions.path_length {
        Some(limit) if below > limit as usize => Err(format!(
            "the CA {issuer} allows {limit} intermediate CAs below it, but the chain has {below}"
        )),
        _ => Ok(()),
    }
}

/// Checks what CAs impose on the certificates below them. `chain` runs from the leaf to the root.
fn check_chain(chain: &[&Certificate], purpose: Purpose) -> Result<(), String> {
    for (position, link) in chain.iter().enumerate() {
        let (is_allowed, usage) = match purpose {
            Purpose::Server => (link.parts.purposes.0, "serverAuth"),
            Purpose::Client => (link.parts.purposes.1, "clientAuth"),
        };
        if !is_allowed {
            return Err(format!(
                "certificate specifies an incompatible key usage: the extended key usage of \
                 {link} does not include {usage}"
            ));
        }
        let mut names = chain[..position].iter().flat_map(|below| &below.extensions.names);
        if let Some(name) = names.find(|name| !link.extensions.constraints.allow(name)) {
            let name = name.to_string();
            return Err(format!("the name constraints of the CA {link} do not allow {name:?}"));
        }
    }
    match policies::are_satisfied(chain) {
        true => Ok(()),
        false => Err("the certificate chain violates the policy constraints of its CAs".into()),
    }
}
