//! RoleBinding and ClusterRoleBinding: users, groups and service accounts that have a role. The role stays.
//!
//! Source: k8s.io/kubernetes `pkg/apis/rbac/{v1/defaults.go,validation/validation.go,helpers.go}`,
//! `pkg/registry/rbac/{rolebinding,clusterrolebinding}/strategy.go`, `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::Object;

use super::GROUP;
use crate::check::{Cursor, internal, names};
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Strategy, Writes};

const SERVICE_ACCOUNT: &str = "ServiceAccount";

#[derive(Debug)]
pub(crate) struct Binding {
    pub(crate) of_cluster: bool,
}

impl Strategy for Binding {
    fn writes(&self) -> Writes {
        super::WRITES
    }

    fn name_problems(&self, name: &str, _: bool) -> Vec<String> {
        names::path_segment(name, false)
    }

    fn default(&self, object: &mut Object) {
        edit::fill(object.fields.map_entry("roleRef"), "apiGroup", GROUP);
        for subject in object.fields.maps_mut("subjects") {
            if matches!(subject.text("kind"), Some("User" | "Group")) {
                edit::fill(subject, "apiGroup", GROUP);
            }
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (role, mut errors) = (Cursor::field(object, "roleRef"), Errors::new());
        role.get("apiGroup").one_of(&mut errors, &[GROUP]);
        role.get("kind").one_of(&mut errors, if self.of_cluster { &["ClusterRole"] } else { &["Role", "ClusterRole"] });
        let name = role.get("name");
        match name.text() {
            "" => name.required(&mut errors, ""),
            text => name.invalid_each(&mut errors, names::path_segment(text, false)),
        }
        for each in Cursor::field(object, "subjects").items() {
            subject(&each, self.of_cluster, &mut errors);
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        // Upstream judges it twice.
        let (errors, role) = (self.validate(context, object), Cursor::field(object, "roleRef"));
        let mut errors = errors.doubled();
        if role.value() != Cursor::field(old, "roleRef").value() {
            let shown = internal::shown("io.k8s.api.rbac.v1.RoleRef", &role);
            errors.push(Error::invalid(role.path(), shown, "cannot change roleRef"));
        }
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (role, subjects) = (Cursor::field(object, "roleRef"), Cursor::field(object, "subjects"));
        let of_kind = |kind: &str, shown: fn(&Cursor<'_>) -> String| {
            let of_kind = subjects.items().filter(|each| each.get("kind").text() == kind);
            Cell::from(of_kind.map(|each| shown(&each)).collect::<Vec<_>>().join(", "))
        };
        let name = |subject: &Cursor<'_>| subject.get("name").text().to_owned();
        vec![
            object.name().into(),
            format!("{}/{}", role.get("kind").text(), role.get("name").text()).into(),
            Cell::Age(object.creation_timestamp()),
            of_kind("User", name),
            of_kind("Group", name),
            of_kind(SERVICE_ACCOUNT, |each| format!("{}/{}", each.get("namespace").text(), each.get("name").text())),
        ]
    }
}

fn subject(subject: &Cursor<'_>, of_cluster: bool, errors: &mut Errors) {
    let [name, kind, group, namespace] = ["name", "kind", "apiGroup", "namespace"].map(|field| subject.get(field));
    let is_nameless = name.text().is_empty();
    if is_nameless {
        name.required(errors, "");
    }
    match kind.text() {
        SERVICE_ACCOUNT => {
            if !is_nameless {
                name.invalid_each(errors, names::dns_subdomain(name.text(), false));
            }
            if !group.text().is_empty() {
                group.one_of(errors, &[""]);
            }
            if of_cluster && namespace.text().is_empty() {
                namespace.required(errors, "");
            }
        }
        "User" | "Group" => group.one_of(errors, &[GROUP]),
        _ => kind.one_of(errors, &[SERVICE_ACCOUNT, "User", "Group"]),
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{EMPTY_FINALIZER, each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str =
        "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: a, namespace: b},
        roleRef: {kind: Role, name: r}, subjects: [{kind: User, name: u}, {kind: ServiceAccount, name: s}]}";
    const GOOD_OF_CLUSTER: &str =
        "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: a},
        roleRef: {kind: ClusterRole, name: r}, subjects: [{kind: ServiceAccount, name: s, namespace: ns}]}";

    #[test]
    fn groups_are_filled_in() {
        each_becomes(
            "rbac.authorization.k8s.io",
            "rolebindings",
            &[(
                "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding,
                  subjects: [{kind: User, name: u}, {kind: ServiceAccount, name: s}, {kind: Group, name: g, apiGroup: x}]}",
                "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding,
                  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: '', name: ''},
                  subjects: [{kind: User, name: u, apiGroup: rbac.authorization.k8s.io}, {kind: ServiceAccount, name: s},
                             {kind: Group, name: g, apiGroup: x}]}",
            )],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let group = "Unsupported value: \"x\": supported values: \"rbac.authorization.k8s.io\"";
        each_is_refused(
            "rbac.authorization.k8s.io",
            "rolebindings",
            GOOD,
            &[
                ("roleRef.apiGroup = x", &format!("roleRef.apiGroup: {group}")),
                (
                    "roleRef.kind = Foo",
                    "roleRef.kind: Unsupported value: \"Foo\": supported values: \"Role\", \"ClusterRole\"",
                ),
                (
                    "roleRef.kind -",
                    "roleRef.kind: Unsupported value: \"\": supported values: \"Role\", \"ClusterRole\"",
                ),
                ("roleRef.name -", "roleRef.name: Required value"),
                ("roleRef.name = a/b", "roleRef.name: Invalid value: \"a/b\": may not contain '/'"),
                ("subjects[0].apiGroup = x", &format!("subjects[0].apiGroup: {group}")),
                ("subjects[0] = {kind: Group, name: g, apiGroup: x}", &format!("subjects[0].apiGroup: {group}")),
                ("subjects[0].name -", "subjects[0].name: Required value"),
                ("subjects[1].name -", "subjects[1].name: Required value"),
                ("subjects[1].apiGroup = x", "subjects[1].apiGroup: Unsupported value: \"x\": supported values: \"\""),
                (
                    "subjects[0].kind = Robot",
                    "subjects[0].kind: Unsupported value: \"Robot\": supported values: \"ServiceAccount\", \"User\", \
                     \"Group\"",
                ),
                (
                    "roleRef -",
                    "roleRef.kind: Unsupported value: \"\": supported values: \"Role\", \"ClusterRole\"
                     roleRef.name: Required value",
                ),
                (
                    "roleRef = {kind: role, name: '.'}",
                    "roleRef.kind: Unsupported value: \"role\": supported values: \"Role\", \"ClusterRole\"
                     roleRef.name: Invalid value: \".\": may not be '.'",
                ),
                ("roleRef.name = a%b", "roleRef.name: Invalid value: \"a%b\": may not contain '%'"),
                (
                    "subjects = [{}]",
                    "subjects[0].name: Required value
                     subjects[0].kind: Unsupported value: \"\": supported values: \"ServiceAccount\", \"User\", \
                     \"Group\"",
                ),
                (
                    "subjects = [{kind: ServiceAccount, name: 'a:b'}]",
                    "subjects[0].name: Invalid value: \"a:b\": <subdomain>",
                ),
                (
                    "subjects = [{kind: ServiceAccount, name: a, apiGroup: rbac.authorization.k8s.io}]",
                    "subjects[0].apiGroup: Unsupported value: \"rbac.authorization.k8s.io\": supported values: \"\"",
                ),
                (
                    "subjects = [{kind: user, name: a}]",
                    "subjects[0].kind: Unsupported value: \"user\": supported values: \"ServiceAccount\", \"User\", \
                     \"Group\"",
                ),
                (
                    "subjects = [{kind: Robot}, {kind: Group}]",
                    "subjects[0].name: Required value
                     subjects[0].kind: Unsupported value: \"Robot\": supported values: \"ServiceAccount\", \
                     \"User\", \"Group\"
                     subjects[1].name: Required value",
                ),
                (
                    "metadata.name = a%
                     metadata.generateName = b/",
                    "metadata.generateName: Invalid value: \"b/\": may not contain '/'
                     metadata.name: Invalid value: \"a%\": may not contain '%'",
                ),
            ],
        );
        each_is_refused(
            "rbac.authorization.k8s.io",
            "clusterrolebindings",
            GOOD_OF_CLUSTER,
            &[
                ("roleRef.kind = Role", "roleRef.kind: Unsupported value: \"Role\": supported values: \"ClusterRole\""),
                ("subjects[0].namespace -", "subjects[0].namespace: Required value"),
                ("metadata.namespace = b", "metadata.namespace: Forbidden: not allowed on this type"),
                ("metadata.name = a/b", "metadata.name: Invalid value: \"a/b\": may not contain '/'"),
                ("roleRef.apiGroup = x", &format!("roleRef.apiGroup: {group}")),
                ("roleRef.name = '..'", "roleRef.name: Invalid value: \"..\": may not be '..'"),
                ("subjects[0].name = A", "subjects[0].name: Invalid value: \"A\": <subdomain>"),
                ("subjects[0] = {kind: User, name: u, apiGroup: x}", &format!("subjects[0].apiGroup: {group}")),
                (
                    "roleRef -",
                    "roleRef.kind: Unsupported value: \"\": supported values: \"ClusterRole\"
                     roleRef.name: Required value",
                ),
                (
                    "roleRef = {kind: '', name: a/b%c}",
                    "roleRef.kind: Unsupported value: \"\": supported values: \"ClusterRole\"
                     roleRef.name: Invalid value: \"a/b%c\": may not contain '/'
                     roleRef.name: Invalid value: \"a/b%c\": may not contain '%'",
                ),
                (
                    "subjects[0] = {kind: ServiceAccount}",
                    "subjects[0].name: Required value
                     subjects[0].namespace: Required value",
                ),
                (
                    "subjects[0].apiGroup = x
                     subjects[0].namespace -",
                    "subjects[0].apiGroup: Unsupported value: \"x\": supported values: \"\"
                     subjects[0].namespace: Required value",
                ),
                ("subjects[0] = {kind: User}", "subjects[0].name: Required value"),
                (
                    "subjects[0] = {kind: Group, apiGroup: x}",
                    "subjects[0].name: Required value
                     subjects[0].apiGroup: Unsupported value: \"x\": supported values: \"rbac.authorization.k8s.io\"",
                ),
                (
                    "subjects[0].kind = Node",
                    "subjects[0].kind: Unsupported value: \"Node\": supported values: \"ServiceAccount\", \"User\", \
                     \"Group\"",
                ),
                (
                    "subjects[0] = {}",
                    "subjects[0].name: Required value
                     subjects[0].kind: Unsupported value: \"\": supported values: \"ServiceAccount\", \"User\", \
                     \"Group\"",
                ),
                (
                    "subjects = [{kind: ServiceAccount, name: s}, {kind: User, name: u}, {kind: ServiceAccount, \
                     name: A, namespace: b}]",
                    "subjects[0].namespace: Required value
                     subjects[2].name: Invalid value: \"A\": <subdomain>",
                ),
                ("metadata.generateName = \"..\"", "metadata.generateName: Invalid value: \"..\": may not be '..'"),
                ("metadata.annotations = {a/b/c: d}", "metadata.annotations: Invalid value: \"a/b/c\": <label key>"),
                EMPTY_FINALIZER,
            ],
        );
    }

    #[test]
    fn the_role_stays() {
        let shown = r#"{"APIGroup":"rbac.authorization.k8s.io","Kind":"Role","Name":"other"}"#;
        each_change_is_refused(
            "rbac.authorization.k8s.io",
            "rolebindings",
            Part::Main,
            GOOD,
            &[("roleRef.name = other", &format!("roleRef: Invalid value: {shown}: cannot change roleRef"))],
        );
        each_change_is_refused(
            "rbac.authorization.k8s.io",
            "clusterrolebindings",
            Part::Main,
            GOOD_OF_CLUSTER,
            &[
                (
                    "subjects[0].namespace -",
                    "subjects[0].namespace: Required value\nsubjects[0].namespace: Required value",
                ),
                (
                    "roleRef.name = other",
                    &format!("roleRef: Invalid value: {}: cannot change roleRef", shown.replace("Role", "ClusterRole")),
                ),
            ],
        );
    }

    #[test]
    fn rows_tell_the_role_and_who_has_it() {
        each_is_shown("rbac.authorization.k8s.io", "rolebindings", &[(GOOD, "a | Role/r | <age> | u |  | /s")]);
        each_is_shown(
            "rbac.authorization.k8s.io",
            "clusterrolebindings",
            &[(GOOD_OF_CLUSTER, "a | ClusterRole/r | <age> |  |  | ns/s")],
        );
    }
}
