//! Certificate policies. They reject a chain only where one of its CAs requires an explicit policy.
//!
//! Any policy is acceptable to us, so it is enough to track the policies that the next certificate may continue, not the whole policy
//! tree. Source: RFC 5280 §6.1.3 to §6.1.5.

use std::collections::BTreeSet;

use x509_parser::extensions::ParsedExtension;

use crate::Certificate;

/// The encoded identifier of `anyPolicy`, 2.5.29.32.0.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The policy extensions of one certificate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policies {
    asserted: Vec<Vec<u8>>,
    /// From the issuer's policy to the subject's.
    mappings: Vec<(Vec<u8>, Vec<u8>)>,
    require_explicit: Option<u32>,
    inhibit_mapping: Option<u32>,
    inhibit_any: Option<u32>,
}

impl Policies {
    /// Records a policy extension; returns false for any other.
    pub(crate) fn read_extension(&mut self, extension: &ParsedExtension<'_>) -> bool {
        match extension {
            ParsedExtension::CertificatePolicies(all) => {
                self.asserted = all.iter().map(|policy| policy.policy_id.as_bytes().to_vec()).collect();
            }
            ParsedExtension::PolicyMappings(all) => {
                let pairs = all.mappings.iter().map(|pair| (&pair.issuer_domain_policy, &pair.subject_domain_policy));
                self.mappings = pairs.map(|(from, to)| (from.as_bytes().to_vec(), to.as_bytes().to_vec())).collect();
            }
            ParsedExtension::PolicyConstraints(constraints) => {
                self.require_explicit = constraints.require_explicit_policy;
                self.inhibit_mapping = constraints.inhibit_policy_mapping;
            }
            ParsedExtension::InhibitAnyPolicy(inhibit) => self.inhibit_any = Some(inhibit.skip_certs),
            _ => return false,
        }
        true
    }
}

/// Whether a chain, leaf first and root last, satisfies its policy constraints. The root's extensions do not count.
pub(crate) fn are_satisfied(chain: &[&Certificate]) -> bool {
    let [leaf, intermediates @ .., _root] = chain else { return true };
    // How many more certificates may come before each restriction applies.
    let (mut until_explicit, mut until_no_mapping, mut until_no_any) = (u32::MAX, u32::MAX, u32::MAX);
    let mut expected = BTreeSet::from([ANY]);
    for certificate in intermediates.iter().rev() {
        let own = &certificate.policies;
        let valid = continued(&expected, own, until_no_any > 0 || certificate.is_self_issued());
        expected.clone_from(&valid);
        for (from, to) in &own.mappings {
            if from == ANY || to == ANY {
                return false;
            }
            expected.remove(from.as_slice());
        }
        if until_no_mapping > 0 {
            let mapped = own.mappings.iter().filter(|(from, _)| valid.contains(from.as_slice()) || valid.contains(ANY));
            expected.extend(mapped.map(|(_, to)| to.as_slice()));
        }
        for (left, limit) in [
            (&mut until_explicit, own.require_explicit),
            (&mut until_no_mapping, own.inhibit_mapping),
            (&mut until_no_any, own.inhibit_any),
        ] {
            *left = left.saturating_sub(u32::from(!certificate.is_self_issued())).min(limit.unwrap_or(u32::MAX));
        }
    }
    let is_required = until_explicit <= 1 || leaf.policies.require_explicit == Some(0);
    !is_required || !continued(&expected, &leaf.policies, until_no_any > 0).is_empty()
}

/// The policies that remain valid in a certificate with the policies `own`.
fn continued<'a>(expected: &BTreeSet<&'a [u8]>, own: &'a Policies, allows_any: bool) -> BTreeSet<&'a [u8]> {
    let asserted: BTreeSet<&[u8]> = own.asserted.iter().map(Vec::as_slice).collect();
    let named =
        asserted.iter().filter(|policy| **policy != ANY && (expected.contains(*policy) || expected.contains(ANY)));
    let inherited = expected.iter().filter(|_| allows_any && asserted.contains(ANY));
    named.chain(inherited).copied().collect()
}
