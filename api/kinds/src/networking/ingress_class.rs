//! IngressClass: which controller serves ingresses, and with what parameters.
//!
//! Source: k8s.io/kubernetes `pkg/apis/networking/{v1/defaults.go,validation/validation.go}`,
//! `pkg/registry/networking/ingressclass/strategy.go`, `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::Object;

use super::ingress::reference;
use crate::check::{Cursor, domains, names};
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Generation, Strategy};

/// How ingresses named their class before they had a field for it.
pub(super) const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

const CONTROLLER_BYTES_MAX: usize = 250;

#[derive(Debug)]
pub(crate) struct IngressClass;

impl Strategy for IngressClass {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        let spec = edit::map(&mut object.fields, "spec");
        if let Some(parameters) = spec.and_then(|spec| edit::map(spec, "parameters")) {
            edit::fill(parameters, "scope", "Cluster");
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        let (controller, parameters) = (spec.get("controller"), spec.get("parameters"));
        if controller.text().len() > CONTROLLER_BYTES_MAX {
            errors.push(Error::too_long(controller.path(), CONTROLLER_BYTES_MAX));
        }
        domains::prefixed_path(&controller, &mut errors);
        if parameters.is_present() {
            reference(&parameters, &mut errors);
            scope(&parameters, &mut errors);
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (spec, old, mut errors) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"), Errors::new());
        spec.get("controller").immutable(&mut errors, &old.get("controller"));
        errors.extend(self.validate(context, object));
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let parameters = spec.get("parameters");
        let (kind, group, name) = (parameters.get("kind"), parameters.get("apiGroup"), parameters.get("name"));
        let shown = match (parameters.is_present(), group.is_present()) {
            (false, _) => "<none>".to_owned(),
            (true, false) => format!("{}/{}", kind.text(), name.text()),
            (true, true) => format!("{}.{}/{}", kind.text(), group.text(), name.text()),
        };
        vec![
            object.name().into(),
            spec.get("controller").text().into(),
            shown.into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

fn scope(parameters: &Cursor<'_>, errors: &mut Errors) {
    let (scope, namespace) = (parameters.get("scope"), parameters.get("namespace"));
    match (scope.text(), namespace.is_present()) {
        ("Namespace", false) => namespace.required(errors, "`parameters.scope` is set to 'Namespace'"),
        ("Namespace", true) => namespace.invalid_each(errors, names::dns_label(namespace.text(), false)),
        ("Cluster", true) => namespace.forbidden(errors, "`parameters.scope` is set to 'Cluster'"),
        ("Cluster", false) => {}
        _ => scope.one_of(errors, &["Cluster", "Namespace"]),
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str = "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: a},
        spec: {controller: a.io/b, parameters: {apiGroup: x.io, kind: K, name: na}}}";

    #[test]
    fn parameters_are_the_clusters_unless_they_say_otherwise() {
        each_becomes(
            "networking.k8s.io",
            "ingressclasses",
            &[
                (
                    GOOD,
                    "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: a},
                      spec: {controller: a.io/b, parameters: {apiGroup: x.io, kind: K, name: na, scope: Cluster}}}",
                ),
                (
                    "{apiVersion: networking.k8s.io/v1, kind: IngressClass, spec: {controller: a.io/b}}",
                    "{apiVersion: networking.k8s.io/v1, kind: IngressClass, spec: {controller: a.io/b}}",
                ),
            ],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            "networking.k8s.io",
            "ingressclasses",
            GOOD,
            &[
                ("spec.controller -", "spec.controller: Required value"),
                (
                    "spec.controller = a.io",
                    "spec.controller: Invalid value: \"a.io\": must be a domain-prefixed path (such as \"acme.io/foo\")",
                ),
                (
                    &format!("spec.controller = a.io/{}", "b".repeat(250)),
                    "spec.controller: Too long: may not be more than 250 bytes",
                ),
                ("spec.parameters.kind -", "spec.parameters.kind: Required value"),
                ("spec.parameters.name = a/b", "spec.parameters.name: Invalid value: \"a/b\": may not contain '/'"),
                (
                    "spec.parameters.scope = World",
                    "spec.parameters.scope: Unsupported value: \"World\": supported values: \"Cluster\", \"Namespace\"",
                ),
                (
                    "spec.parameters.scope = Namespace",
                    "spec.parameters.namespace: Required value: `parameters.scope` is set to 'Namespace'",
                ),
                (
                    "spec.parameters.scope = Namespace\nspec.parameters.namespace = a.b",
                    "spec.parameters.namespace: Invalid value: \"a.b\": must not contain dots",
                ),
                (
                    "spec.parameters.namespace = a",
                    "spec.parameters.namespace: Forbidden: `parameters.scope` is set to 'Cluster'",
                ),
                ("metadata.name = a/b", "metadata.name: Invalid value: \"a/b\": <subdomain>"),
                ("spec.controller = A.io/b", "spec.controller: Invalid value: \"A.io\": <subdomain>"),
                (
                    "spec.controller = a.io/b c",
                    "spec.controller: Invalid value: \"b c\": Invalid path (regex used for validation is \
                     '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')",
                ),
                (
                    "spec.controller = -a/b#c",
                    "spec.controller: Invalid value: \"-a\": <subdomain>
                     spec.controller: Invalid value: \"b#c\": Invalid path (regex used for validation is \
                     '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')",
                ),
                ("spec.parameters.apiGroup = X", "spec.parameters.apiGroup: Invalid value: \"X\": <subdomain>"),
                ("spec.parameters.apiGroup = ''", "spec.parameters.apiGroup: Invalid value: \"\": <subdomain>"),
                ("spec.parameters.kind = a/b", "spec.parameters.kind: Invalid value: \"a/b\": may not contain '/'"),
                ("spec.parameters.kind = 'a%b'", "spec.parameters.kind: Invalid value: \"a%b\": may not contain '%'"),
                ("spec.parameters.name = ..", "spec.parameters.name: Invalid value: \"..\": may not be '..'"),
                (
                    "spec.parameters = {}",
                    "spec.parameters.kind: Required value
                     spec.parameters.name: Required value",
                ),
                (
                    "spec.parameters = {kind: K, name: na, scope: ''}",
                    "spec.parameters.scope: Unsupported value: \"\": supported values: \"Cluster\", \"Namespace\"",
                ),
                (
                    "spec.parameters = {kind: K, name: na, scope: Namespace, namespace: ''}",
                    "spec.parameters.namespace: Invalid value: \"\": <label>",
                ),
                (
                    "spec = {controller: a, parameters: {scope: Namespace}}",
                    "spec.controller: Invalid value: \"a\": must be a domain-prefixed path (such as \"acme.io/foo\")
                     spec.parameters.kind: Required value
                     spec.parameters.name: Required value
                     spec.parameters.namespace: Required value: `parameters.scope` is set to 'Namespace'",
                ),
            ],
        );
    }

    #[test]
    fn the_controller_stays() {
        each_change_is_refused(
            "networking.k8s.io",
            "ingressclasses",
            Part::Main,
            GOOD,
            &[("spec.controller = c.io/d", "spec.controller: Invalid value: \"c.io/d\": field is immutable")],
        );
    }

    #[test]
    fn rows_tell_controller_and_parameters() {
        each_is_shown(
            "networking.k8s.io",
            "ingressclasses",
            &[
                (GOOD, "a | a.io/b | K.x.io/na | <age>"),
                (
                    "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: a}, spec: {controller: a.io/b}}",
                    "a | a.io/b | <none> | <age>",
                ),
            ],
        );
    }
}
