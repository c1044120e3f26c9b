//! ServiceCIDR: networks that the addresses of services come from, one of each family.
//!
//! Source: k8s.io/kubernetes `pkg/apis/networking/validation/validation.go`,
//! `pkg/registry/networking/servicecidr/strategy.go`, `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::Object;

use crate::check::{Cursor, internal, ip};
use crate::generic::keep_other_part_whole;
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

const NETWORKS_MAX: usize = 2;

#[derive(Debug)]
pub(crate) struct ServiceCidr;

impl Strategy for ServiceCidr {
    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep_other_part_whole(context.part, object, old);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        let networks = spec.get("cidrs");
        match networks.len() {
            0 => networks.required(&mut errors, "at least one CIDR required"),
            1..=NETWORKS_MAX => {
                networks.items().for_each(|each| ip::network(each.path(), each.text(), &mut errors));
                let mut families = networks.items().map(|each| ip::parse_network(each.text()));
                let is_v6 = |network: Option<Option<ip::Network>>| network.flatten().map(|each| each.address.is_ipv6());
                let (first, second) = (is_v6(families.next()), is_v6(families.next()));
                if first.is_some() && first == second {
                    let said =
                        "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
                    networks.invalid(&mut errors, said);
                }
            }
            _ => {
                let shown = internal::shown("io.k8s.api.networking.v1.ServiceCIDRSpec", &spec);
                errors.push(Error::invalid(networks.path(), shown, "may only hold up to 2 values"));
            }
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (spec, old, mut errors) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"), Errors::new());
        let (networks, before) = (spec.get("cidrs"), old.get("cidrs"));
        match (before.len(), networks.len()) {
            _ if context.part != Part::Main => {}
            (1, 2) => {
                // A second family may come, the first one stays.
                networks.items().zip(before.items()).for_each(|(each, old)| each.immutable(&mut errors, &old));
                errors.extend(self.validate(context, object));
            }
            (old, new) if old == new => {
                networks.items().zip(before.items()).for_each(|(each, old)| each.immutable(&mut errors, &old));
            }
            _ => networks.invalid_whole(&mut errors, "field is immutable"),
        }
        errors
    }

    /// Upstream forgets to say that a write of status owns nothing else.
    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        if part == Part::Main { &[&["status"]] } else { &[] }
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let networks: Vec<String> = spec.get("cidrs").items().map(|each| each.text().to_owned()).collect();
        vec![object.name().into(), networks.join(",").into(), Cell::Age(object.creation_timestamp())]
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::each_is_shown;
    use crate::check::testing::{each_change_is_refused, each_is_refused, each_is_updated_to};
    use crate::strategy::Part;

    const GOOD: &str =
        "{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: a}, spec: {cidrs: [10.0.0.0/16]}}";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            "networking.k8s.io",
            "servicecidrs",
            GOOD,
            &[
                ("spec -", "spec.cidrs: Required value: at least one CIDR required"),
                (
                    "spec.cidrs = [10.0.0.0/16, 'fd00::/64', 10.1.0.0/16]",
                    "spec.cidrs: Invalid value: {\"CIDRs\":[\"10.0.0.0/16\",\"fd00::/64\",\"10.1.0.0/16\"]}: may only hold up to 2 \
                     values",
                ),
                (
                    "spec.cidrs = [a]",
                    "spec.cidrs[0]: Invalid value: \"a\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
                ),
                (
                    "spec.cidrs = [10.0.0.1/16]",
                    "spec.cidrs[0]: Invalid value: \"10.0.0.1/16\": must not have bits set beyond the prefix length",
                ),
                (
                    "spec.cidrs = ['FD00::/64']",
                    "spec.cidrs[0]: Invalid value: \"FD00::/64\": must be in canonical form (\"fd00::/64\")",
                ),
                (
                    "spec.cidrs = [10.0.0.0/16, 10.1.0.0/16]",
                    "spec.cidrs: Invalid value: [\"10.0.0.0/16\",\"10.1.0.0/16\"]: may specify no more than one IP for each IP \
                     family, i.e 192.168.0.0/24 and 2001:db8::/64",
                ),
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                (
                    "spec.cidrs = ['']",
                    "spec.cidrs[0]: Invalid value: \"\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or \
                     2001:db8::/64)",
                ),
                (
                    "spec.cidrs = [010.0.0.0/16]",
                    "spec.cidrs[0]: Invalid value: \"010.0.0.0/16\": must not have leading 0s in IP or prefix length",
                ),
                (
                    "spec.cidrs = [10.0.0.0/016]",
                    "spec.cidrs[0]: Invalid value: \"10.0.0.0/016\": must not have leading 0s in IP or prefix length",
                ),
                (
                    "spec.cidrs = [10.0.0.0/33]",
                    "spec.cidrs[0]: Invalid value: \"10.0.0.0/33\": must be a valid CIDR value, (e.g. 10.9.8.0/24 \
                     or 2001:db8::/64)",
                ),
                (
                    "spec.cidrs = ['fd00::/129']",
                    "spec.cidrs[0]: Invalid value: \"fd00::/129\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or \
                     2001:db8::/64)",
                ),
                (
                    "spec.cidrs = ['::ffff:10.0.0.0/112']",
                    "spec.cidrs[0]: Invalid value: \"::ffff:10.0.0.0/112\": must not have an IPv4-mapped IPv6 \
                     address",
                ),
                (
                    "spec.cidrs = ['fd00:0::/64']",
                    "spec.cidrs[0]: Invalid value: \"fd00:0::/64\": must be in canonical form (\"fd00::/64\")",
                ),
                (
                    "spec.cidrs = ['fd00::1/64']",
                    "spec.cidrs[0]: Invalid value: \"fd00::1/64\": must not have bits set beyond the prefix length",
                ),
                (
                    "spec.cidrs = ['fd00::/64', 'fd01::/64']",
                    "spec.cidrs: Invalid value: [\"fd00::/64\",\"fd01::/64\"]: may specify no more than one IP for \
                     each IP family, i.e 192.168.0.0/24 and 2001:db8::/64",
                ),
                (
                    "spec.cidrs = ['fd00::/64', a]",
                    "spec.cidrs[1]: Invalid value: \"a\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or \
                     2001:db8::/64)",
                ),
                (
                    "spec.cidrs = [a, b]",
                    "spec.cidrs[0]: Invalid value: \"a\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or \
                     2001:db8::/64)
                     spec.cidrs[1]: Invalid value: \"b\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or \
                     2001:db8::/64)",
                ),
                (
                    "spec.cidrs = [10.0.0.1/16, 'FD00::/64']",
                    "spec.cidrs[0]: Invalid value: \"10.0.0.1/16\": must not have bits set beyond the prefix length
                     spec.cidrs[1]: Invalid value: \"FD00::/64\": must be in canonical form (\"fd00::/64\")",
                ),
                (
                    "spec.cidrs = [10.0.0.1/16, 10.0.0.0/16]",
                    "spec.cidrs[0]: Invalid value: \"10.0.0.1/16\": must not have bits set beyond the prefix length
                     spec.cidrs: Invalid value: [\"10.0.0.1/16\",\"10.0.0.0/16\"]: may specify no more than one IP \
                     for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64",
                ),
                (
                    "metadata.finalizers = [mine, networking.k8s.io/service-cidr-finalizer]\nspec.cidrs = []",
                    "metadata.finalizers[0]: Invalid value: \"mine\": name is neither a standard finalizer name nor \
                     is it fully qualified
                     spec.cidrs: Required value: at least one CIDR required",
                ),
            ],
        );
    }

    #[test]
    fn networks_stay_and_a_second_family_may_come() {
        each_change_is_refused(
            "networking.k8s.io",
            "servicecidrs",
            Part::Main,
            GOOD,
            &[
                ("spec.cidrs[1] = fd00::/64", ""),
                ("spec.cidrs = [10.1.0.0/16]", "spec.cidrs[0]: Invalid value: \"10.1.0.0/16\": field is immutable"),
                (
                    "spec.cidrs = [10.1.0.0/16, 'fd00::/64']",
                    "spec.cidrs[0]: Invalid value: \"10.1.0.0/16\": field is immutable",
                ),
                ("spec.cidrs = []", "spec.cidrs: Invalid value: []: field is immutable"),
                ("spec -", "spec.cidrs: Invalid value: null: field is immutable"),
            ],
        );
    }

    #[test]
    fn rows_tell_the_networks() {
        each_is_shown("networking.k8s.io", "servicecidrs", &[(GOOD, "a | 10.0.0.0/16 | <age>")]);
    }

    #[test]
    fn a_write_of_status_leaves_metadata() {
        each_is_updated_to(
            "networking.k8s.io",
            "servicecidrs",
            Part::Status,
            GOOD,
            &[("metadata.labels = {x: yy}", "metadata.labels -")],
        );
    }
}
