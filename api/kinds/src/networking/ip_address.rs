//! IPAddress: an address that is taken, named by itself, and by whom.
//!
//! Source: k8s.io/kubernetes `pkg/apis/networking/validation/validation.go`, `pkg/registry/networking/ipaddress/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Path;
use fairlead_api::object::Object;

use crate::check::{Cursor, internal, ip, names};
use crate::strategy::{Cell, Context, Errors, Strategy};

#[derive(Debug)]
pub(crate) struct IpAddress;

impl Strategy for IpAddress {
    fn name_problems(&self, name: &str, _: bool) -> Vec<String> {
        let mut errors = Errors::new();
        ip::address(&Path::default(), name, &mut errors);
        errors.listed().into_iter().map(|error| error.detail).collect()
    }

    /// What others have letters added to is a whole address here.
    fn default(&self, object: &mut Object) {
        if object.name().is_empty() && !object.generate_name().is_empty() {
            let address = object.generate_name().to_owned();
            object.set_name(&address);
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        let parent = spec.get("parentRef");
        if parent.is_absent() {
            parent.required(&mut errors, "");
            return errors;
        }
        let group = parent.get("group");
        if !group.text().is_empty() {
            group.invalid_each(&mut errors, names::dns_subdomain(group.text(), false));
        }
        for (name, is_required) in [("resource", true), ("name", true), ("namespace", false)] {
            let field = parent.get(name);
            match field.text() {
                "" if is_required => field.required(&mut errors, ""),
                "" => {}
                text => field.invalid_each(&mut errors, names::path_segment(text, false)),
            }
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (spec, old, mut errors) =
            (Cursor::field(object, "spec"), Cursor::field(old, "spec"), self.validate(context, object));
        let (parent, before) = (spec.get("parentRef"), old.get("parentRef"));
        internal::immutable("io.k8s.api.networking.v1.ParentReference", &parent, &before, &mut errors);
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let parent = spec.get("parentRef");
        let [group, resource, namespace, name] =
            ["group", "resource", "namespace", "name"].map(|field| parent.get(field).text().to_owned());
        let dot = if group.is_empty() { "" } else { "." };
        let slash = if namespace.is_empty() { "" } else { "/" };
        let shown = match parent.is_present() {
            true => format!("{}/{namespace}{slash}{name}", format!("{resource}{dot}{group}").to_lowercase()),
            false => "<none>".to_owned(),
        };
        // Upstream has a third cell and no column for it.
        vec![object.name().into(), shown.into(), Cell::Age(object.creation_timestamp())]
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::each_is_shown;
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str = "{apiVersion: networking.k8s.io/v1, kind: IPAddress, metadata: {name: 10.0.0.1},
        spec: {parentRef: {resource: services, namespace: default, name: kubernetes}}}";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            "networking.k8s.io",
            "ipaddresses",
            GOOD,
            &[
                (
                    "metadata.name = a",
                    "metadata.name: Invalid value: \"a\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
                ),
                ("metadata.name = 10.0.0.01", "metadata.name: Invalid value: \"10.0.0.01\": must not have leading 0s"),
                (
                    "metadata.name = '2001:DB8::1'",
                    "metadata.name: Invalid value: \"2001:DB8::1\": must be in canonical form (\"2001:db8::1\")",
                ),
                ("spec -", "spec.parentRef: Required value"),
                ("spec.parentRef.resource -", "spec.parentRef.resource: Required value"),
                ("spec.parentRef.name -", "spec.parentRef.name: Required value"),
                ("spec.parentRef.name = a/b", "spec.parentRef.name: Invalid value: \"a/b\": may not contain '/'"),
                (
                    "spec.parentRef.namespace = 'a%'",
                    "spec.parentRef.namespace: Invalid value: \"a%\": may not contain '%'",
                ),
                (
                    "metadata.name = 10.0.0.256",
                    "metadata.name: Invalid value: \"10.0.0.256\": must be a valid IP address, (e.g. 10.9.8.7 or \
                     2001:db8::ffff)",
                ),
                (
                    "metadata.name = 10.0.0.1/32",
                    "metadata.name: Invalid value: \"10.0.0.1/32\": must be a valid IP address, (e.g. 10.9.8.7 or \
                     2001:db8::ffff)",
                ),
                (
                    "metadata.name = '::ffff:10.0.0.1'",
                    "metadata.name: Invalid value: \"::ffff:10.0.0.1\": must not be an IPv4-mapped IPv6 address",
                ),
                ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
                ("metadata = {generateName: 10.0.0.1}", ""),
                (
                    "metadata = {generateName: 10.0.0.}",
                    "metadata.generateName: Invalid value: \"10.0.0.\": must be a valid IP address, (e.g. 10.9.8.7 or \
                     2001:db8::ffff)
                     metadata.name: Invalid value: \"10.0.0.\": must be a valid IP address, (e.g. 10.9.8.7 or \
                     2001:db8::ffff)",
                ),
                (
                    "spec.parentRef = {}",
                    "spec.parentRef.resource: Required value
                     spec.parentRef.name: Required value",
                ),
                ("spec.parentRef.group = X.io", "spec.parentRef.group: Invalid value: \"X.io\": <subdomain>"),
                (
                    "spec.parentRef.resource = a/b",
                    "spec.parentRef.resource: Invalid value: \"a/b\": may not contain '/'",
                ),
                ("spec.parentRef.resource = .", "spec.parentRef.resource: Invalid value: \".\": may not be '.'"),
                ("spec.parentRef.name = ..", "spec.parentRef.name: Invalid value: \"..\": may not be '..'"),
                (
                    "spec.parentRef.namespace = B/c%d",
                    "spec.parentRef.namespace: Invalid value: \"B/c%d\": may not contain '/'
                     spec.parentRef.namespace: Invalid value: \"B/c%d\": may not contain '%'",
                ),
                (
                    "spec.parentRef = {group: '-', resource: 'a%', name: b/c, namespace: ..}",
                    "spec.parentRef.group: Invalid value: \"-\": <subdomain>
                     spec.parentRef.resource: Invalid value: \"a%\": may not contain '%'
                     spec.parentRef.name: Invalid value: \"b/c\": may not contain '/'
                     spec.parentRef.namespace: Invalid value: \"..\": may not be '..'",
                ),
                (
                    "metadata.name = a\nspec = {}",
                    "metadata.name: Invalid value: \"a\": must be a valid IP address, (e.g. 10.9.8.7 or \
                     2001:db8::ffff)
                     spec.parentRef: Required value",
                ),
                (
                    "metadata.name = a\nmetadata.labels = {ipaddress.kubernetes.io/managed-by: a b}",
                    "metadata.name: Invalid value: \"a\": must be a valid IP address, (e.g. 10.9.8.7 or \
                     2001:db8::ffff)
                     metadata.labels: Invalid value: \"a b\": <label value>",
                ),
            ],
        );
    }

    #[test]
    fn who_has_taken_it_stays() {
        let shown = r#"{"Group":"","Resource":"services","Namespace":"default","Name":"other"}"#;
        each_change_is_refused(
            "networking.k8s.io",
            "ipaddresses",
            Part::Main,
            GOOD,
            &[
                ("spec.parentRef.name = other", &format!("spec.parentRef: Invalid value: {shown}: field is immutable")),
                ("spec -", "spec.parentRef: Required value\nspec.parentRef: Invalid value: null: field is immutable"),
            ],
        );
    }

    #[test]
    fn rows_tell_who_has_taken_it() {
        each_is_shown(
            "networking.k8s.io",
            "ipaddresses",
            &[
                (GOOD, "10.0.0.1 | services/default/kubernetes | <age>"),
                (
                    "{apiVersion: networking.k8s.io/v1, kind: IPAddress, metadata: {name: ::1},
                      spec: {parentRef: {group: x.io, resource: Things, name: na}}}",
                    "::1 | things.x.io/na | <age>",
                ),
            ],
        );
    }
}
