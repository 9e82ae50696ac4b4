//! Certificate policies (RFC 5280, 6.1).
//!
//! etcd asks for no particular policy, so policies matter only if a CA requires an explicit one.
//! Then some policy must be valid along the whole chain. To decide that, the last level of the
//! RFC's policy tree is enough.

use std::collections::{BTreeMap, BTreeSet};

use x509_parser::prelude::ParsedExtension;

use super::Certificate;

/// The DER content of an OID.
type Policy = Vec<u8>;

/// anyPolicy, 2.5.29.32.0.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0x00];

/// The policy extensions of one certificate.
#[derive(Debug, Default)]
pub(super) struct Policies {
    asserted: BTreeSet<Policy>,
    /// Maps each issuer-domain policy to the subject-domain policies that replace it below this CA.
    mappings: BTreeMap<Policy, BTreeSet<Policy>>,
    /// Each of these is the number of certificates after which the restriction applies.
    require_explicit: Option<u32>,
    inhibit_mapping: Option<u32>,
    inhibit_any: Option<u32>,
}

impl Policies {
    /// Ignores extensions that are not about policies. Returns none if a policy is listed twice.
    pub(super) fn add(&mut self, extension: &ParsedExtension<'_>) -> Option<()> {
        match extension {
            ParsedExtension::CertificatePolicies(policies) => {
                self.asserted = policies.iter().map(|it| it.policy_id.as_bytes().into()).collect();
                return (self.asserted.len() == policies.len()).then_some(());
            }
            ParsedExtension::PolicyMappings(extension) => {
                for mapping in &extension.mappings {
                    let from = self.mappings.entry(mapping.issuer_domain_policy.as_bytes().into());
                    from.or_default().insert(mapping.subject_domain_policy.as_bytes().into());
                }
            }
            ParsedExtension::PolicyConstraints(constraints) => {
                self.require_explicit = constraints.require_explicit_policy;
                self.inhibit_mapping = constraints.inhibit_policy_mapping;
            }
            ParsedExtension::InhibitAnyPolicy(inhibit) => {
                self.inhibit_any = Some(inhibit.skip_certs);
            }
            _ => {}
        }
        Some(())
    }

    /// The number of policies and mappings.
    pub(super) fn count(&self) -> usize {
        self.asserted.len() + self.mappings.values().map(BTreeSet::len).sum::<usize>()
    }

    /// The policies that are valid for this certificate if its issuer expects `expected`.
    fn valid(&self, expected: &BTreeSet<Policy>, may_use_any: bool) -> BTreeSet<Policy> {
        let named = self.asserted.iter().filter(|policy| *policy != ANY);
        let named = named.filter(|policy| expected.contains(*policy) || expected.contains(ANY));
        let inherited = expected.iter().filter(|_| may_use_any && self.asserted.contains(ANY));
        named.chain(inherited).cloned().collect()
    }

    /// The policies that this CA expects of the next certificate.
    fn expected(&self, valid: &BTreeSet<Policy>, may_map: bool) -> BTreeSet<Policy> {
        let unmapped = valid.iter().filter(|policy| !self.mappings.contains_key(*policy));
        let applies = |from: &Policy| may_map && (valid.contains(from) || valid.contains(ANY));
        let mapped = self.mappings.iter().filter(|(from, _)| applies(from)).flat_map(|(_, to)| to);
        unmapped.chain(mapped).cloned().collect()
    }

    fn maps_any_policy(&self) -> bool {
        self.mappings.iter().any(|(from, to)| from == ANY || to.contains(ANY))
    }
}

/// `chain` runs from the leaf to the root. The root's own policy extensions do not count.
pub(super) fn are_satisfied(chain: &[&Certificate]) -> bool {
    let [leaf, intermediates @ .., _root] = chain else { return true };
    let mut expected = BTreeSet::from([ANY.to_vec()]);
    let [mut explicit, mut mapping, mut any] = [u32::MAX; 3];
    for ca in intermediates.iter().rev() {
        let (own, is_self_issued) = (&ca.extensions.policies, ca.parts.subject == ca.parts.issuer);
        if mapping > 0 && own.maps_any_policy() {
            return false;
        }
        expected = own.expected(&own.valid(&expected, any > 0 || is_self_issued), mapping > 0);
        let count_down = |left: u32, limit: Option<u32>| {
            left.saturating_sub(u32::from(!is_self_issued)).min(limit.unwrap_or(u32::MAX))
        };
        explicit = count_down(explicit, own.require_explicit);
        mapping = count_down(mapping, own.inhibit_mapping);
        any = count_down(any, own.inhibit_any);
    }
    let own = &leaf.extensions.policies;
    let is_required = explicit <= 1 || own.require_explicit == Some(0);
    !is_required || !own.valid(&expected, any > 0).is_empty()
}
