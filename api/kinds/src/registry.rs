//! Which strategy a resource has.

use fairlead_api::gvk::GroupResource;

use crate::strategy::Strategy;
use crate::{
    admissionregistration, apiextensions, apiregistration, apps, autoscaling, batch, certificates, coordination, core,
    discovery, events, flowcontrol, networking, node, policy, previews, rbac, resource, scheduling, storage,
    storagemigration,
};

/// A kind without rules of its own: the schema decides what it may hold.
#[derive(Debug)]
struct Plain;

impl Strategy for Plain {}

/// What decides about a built-in resource's objects.
pub fn strategy(resource: &GroupResource) -> &'static dyn Strategy {
    let of_group = match resource.group.as_ref() {
        "" => core::strategy(&resource.resource),
        "admissionregistration.k8s.io" => admissionregistration::strategy(&resource.resource),
        "apiextensions.k8s.io" => apiextensions::strategy(&resource.resource),
        "apiregistration.k8s.io" => apiregistration::strategy(&resource.resource),
        "apps" => apps::strategy(&resource.resource),
        "autoscaling" => autoscaling::strategy(&resource.resource),
        "batch" => batch::strategy(&resource.resource),
        "certificates.k8s.io" => certificates::strategy(&resource.resource),
        "coordination.k8s.io" => coordination::strategy(&resource.resource),
        "discovery.k8s.io" => discovery::strategy(&resource.resource),
        "events.k8s.io" => events::strategy(&resource.resource),
        "flowcontrol.apiserver.k8s.io" => flowcontrol::strategy(&resource.resource),
        "networking.k8s.io" => networking::strategy(&resource.resource),
        "node.k8s.io" => node::strategy(&resource.resource),
        "policy" => policy::strategy(&resource.resource),
        "rbac.authorization.k8s.io" => rbac::strategy(&resource.resource),
        "resource.k8s.io" => resource::strategy(&resource.resource),
        "scheduling.k8s.io" => scheduling::strategy(&resource.resource),
        "storage.k8s.io" => storage::strategy(&resource.resource),
        "storagemigration.k8s.io" => storagemigration::strategy(&resource.resource),
        _ => None,
    };
    of_group.or_else(|| previews::strategy(&resource.group, &resource.resource)).unwrap_or(&Plain)
}

#[cfg(test)]
mod tests {
    use fairlead_api::object::{Object, Value};
    use fairlead_api::schema::resources;
    use fairlead_api::table;
    use fairlead_api::user::User;

    use super::*;
    use crate::check::testing::NOW;
    use crate::strategy::{Context, Part};

    #[test]
    fn every_stored_kind_can_be_made_changed_and_shown() {
        let user = User::default();
        let all = resources::builtin();
        for (resource, storage) in all.iter().filter_map(|each| Some((each, each.storage.as_ref()?))) {
            let (strategy, kind) =
                (strategy(&resource.group_resource()), storage.version.kind(resource.kind.kind.clone()));
            let mut object = Object { kind, fields: Default::default() };
            object.set_name("a");
            strategy.default(&mut object);
            for part in [Part::Main, Part::Status] {
                let (context, old) = (Context { part, now: NOW, user: &user }, object.clone());
                strategy.prepare_create(&context, &mut object);
                strategy.validate(&context, &object);
                strategy.prepare_update(&context, &mut object, &old);
                strategy.validate_update(&context, &object, &old);
                strategy.warnings(&object, Some(&old));
            }
            let columns = table::columns(&resource.group_version.group, &resource.kind.kind);
            if resource.kind.kind != "IPAddress" {
                assert_eq!(strategy.cells(&object).len(), columns.len(), "{}", resource.kind);
            }
        }
    }

    /// What becomes of a finalizer without a domain, as a kube-apiserver 1.34.3 has it.
    #[test]
    fn writes_of_other_parts_judge_finalizers_where_they_can_bring_them() {
        const REFUSED: &str = "
            /pods /services /nodes /namespaces /persistentvolumes /persistentvolumeclaims /resourcequotas
            /replicationcontrollers apps/deployments apps/replicasets apps/statefulsets apps/daemonsets batch/jobs
            autoscaling/horizontalpodautoscalers networking.k8s.io/ingresses certificates.k8s.io/certificatesigningrequests";
        const TAKEN: &str = "batch/cronjobs policy/poddisruptionbudgets apiextensions.k8s.io/customresourcedefinitions";
        const LEFT: &str = "
            networking.k8s.io/servicecidrs flowcontrol.apiserver.k8s.io/flowschemas resource.k8s.io/resourceclaims
            flowcontrol.apiserver.k8s.io/prioritylevelconfigurations storage.k8s.io/volumeattachments
            apiregistration.k8s.io/apiservices admissionregistration.k8s.io/validatingadmissionpolicies";
        let rows = [(Part::Status, REFUSED, "refused"), (Part::Status, TAKEN, "taken"), (Part::Status, LEFT, "left")];
        let more = [
            (Part::Finalize, "/namespaces", "refused"),
            (Part::Approval, "certificates.k8s.io/certificatesigningrequests", "refused"),
            (Part::EphemeralContainers, "/pods", "left"),
            (Part::Resize, "/pods", "left"),
        ];
        for (part, names, expected) in rows.into_iter().chain(more) {
            for name in names.split_whitespace() {
                assert_eq!(finalizer_in(part, name), expected, "{part:?} of {name}");
            }
        }
    }

    /// What becomes of a new finalizer in a write of this part.
    fn finalizer_in(part: Part, name: &str) -> &'static str {
        let (group, plural) = name.split_once('/').expect("a group and a resource");
        let all = resources::builtin();
        let resource = all.iter().find(|each| each.group_version.group == group && each.name == plural);
        let resource = resource.filter(|each| each.storage.is_some()).expect("it is stored");
        let strategy = strategy(&resource.group_resource());
        let old = Object { kind: resource.kind.clone(), fields: Default::default() };
        let (mut object, user) = (old.clone(), User::default());
        object.metadata_mut().insert("finalizers", vec![Value::from("mine")]);
        strategy.prepare_update(&Context { part, now: NOW, user: &user }, &mut object, &old);
        match object.metadata().is_some_and(|metadata| metadata.get("finalizers").is_some()) {
            false => "left",
            true if strategy.finalizers().are_judged_in(part) => "refused",
            true => "taken",
        }
    }
}
