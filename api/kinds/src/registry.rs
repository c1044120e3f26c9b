//! Which strategy a resource has.

use fairlead_api::gvk::GroupResource;

use crate::admissionregistration::{binding, policy::Policy, webhooks};
use crate::apiextensions::custom_resource_definition::CustomResourceDefinition;
use crate::autoscaling::horizontal_pod_autoscaler::HorizontalPodAutoscaler;
use crate::resource::resource_claim_template::ResourceClaimTemplate;
use crate::storagemigration::storage_version_migration::StorageVersionMigration;
use crate::strategy::Strategy;
use crate::{
    apiregistration, apps, batch, certificates, coordination, core, discovery, flowcontrol, networking, node, policy,
    previews, rbac, resource, scheduling, storage,
};

const ADMISSION: &str = "admissionregistration.k8s.io";
const FLOW_CONTROL: &str = "flowcontrol.apiserver.k8s.io";

/// What decides about a built-in resource's objects.
pub fn strategy(resource: &GroupResource) -> &'static dyn Strategy {
    match (resource.group.as_ref(), resource.resource.as_ref()) {
        ("", "componentstatuses") => &core::component_status::ComponentStatus,
        ("", "configmaps") => &core::config_map::ConfigMap,
        ("", "endpoints") => &core::endpoints::Endpoints,
        ("", "events") => &core::event::Event::Old,
        ("", "limitranges") => &core::limit_range::LimitRange,
        ("", "namespaces") => &core::namespace::Namespace,
        ("", "nodes") => &core::node::Node,
        ("", "persistentvolumeclaims") => &core::persistent_volume_claim::PersistentVolumeClaim,
        ("", "persistentvolumes") => &core::persistent_volume::PersistentVolume,
        ("", "pods") => &core::pod::Pod,
        ("", "podtemplates") => &core::pod_template::PodTemplate,
        ("", "replicationcontrollers") => &core::replication_controller::ReplicationController,
        ("", "resourcequotas") => &core::resource_quota::ResourceQuota,
        ("", "secrets") => &core::secret::Secret,
        ("", "serviceaccounts") => &core::service_account::ServiceAccount,
        ("", "services") => &core::service::Service,
        (ADMISSION, "mutatingwebhookconfigurations") => &webhooks::Webhooks { mutate: true },
        (ADMISSION, "validatingwebhookconfigurations") => &webhooks::Webhooks { mutate: false },
        (ADMISSION, "mutatingadmissionpolicies") => &Policy { mutates: true },
        (ADMISSION, "validatingadmissionpolicies") => &Policy { mutates: false },
        (ADMISSION, "mutatingadmissionpolicybindings") => &binding::Binding { mutates: true },
        (ADMISSION, "validatingadmissionpolicybindings") => &binding::Binding { mutates: false },
        ("apiextensions.k8s.io", "customresourcedefinitions") => &CustomResourceDefinition,
        ("apiregistration.k8s.io", "apiservices") => &apiregistration::api_service::ApiService,
        ("apps", "controllerrevisions") => &apps::controller_revision::ControllerRevision,
        ("apps", "daemonsets") => &apps::daemon_set::DaemonSet,
        ("apps", "deployments") => &apps::deployment::Deployment,
        ("apps", "replicasets") => &apps::replica_set::ReplicaSet,
        ("apps", "statefulsets") => &apps::stateful_set::StatefulSet,
        ("autoscaling", "horizontalpodautoscalers") => &HorizontalPodAutoscaler,
        ("batch", "cronjobs") => &batch::cron_job::CronJob,
        ("batch", "jobs") => &batch::job::Job,
        ("certificates.k8s.io", "certificatesigningrequests") => &certificates::signing_request::SigningRequest,
        ("certificates.k8s.io", "clustertrustbundles") => &certificates::trust_bundle::ClusterTrustBundle,
        ("coordination.k8s.io", "leases") => &coordination::lease::Lease,
        ("coordination.k8s.io", "leasecandidates") => &coordination::lease_candidate::LeaseCandidate,
        ("discovery.k8s.io", "endpointslices") => &discovery::endpoint_slice::EndpointSlice,
        // The objects are those of the legacy group, and so are the rules but for a few.
        ("events.k8s.io", "events") => &core::event::Event::New,
        (FLOW_CONTROL, "flowschemas") => &flowcontrol::flow_schema::FlowSchema,
        (FLOW_CONTROL, "prioritylevelconfigurations") => &flowcontrol::priority_level::PriorityLevel,
        ("networking.k8s.io", "ingresses") => &networking::ingress::Ingress,
        ("networking.k8s.io", "ingressclasses") => &networking::ingress_class::IngressClass,
        ("networking.k8s.io", "ipaddresses") => &networking::ip_address::IpAddress,
        ("networking.k8s.io", "networkpolicies") => &networking::network_policy::NetworkPolicy,
        ("networking.k8s.io", "servicecidrs") => &networking::service_cidr::ServiceCidr,
        ("node.k8s.io", "runtimeclasses") => &node::runtime_class::RuntimeClass,
        ("policy", "poddisruptionbudgets") => &policy::pod_disruption_budget::PodDisruptionBudget,
        ("rbac.authorization.k8s.io", "roles") => &rbac::role::Role { of_cluster: false },
        ("rbac.authorization.k8s.io", "clusterroles") => &rbac::role::Role { of_cluster: true },
        ("rbac.authorization.k8s.io", "rolebindings") => &rbac::binding::Binding { of_cluster: false },
        ("rbac.authorization.k8s.io", "clusterrolebindings") => &rbac::binding::Binding { of_cluster: true },
        ("resource.k8s.io", "deviceclasses") => &resource::device_class::DeviceClass,
        ("resource.k8s.io", "resourceclaims") => &resource::resource_claim::ResourceClaim,
        ("resource.k8s.io", "resourceclaimtemplates") => &ResourceClaimTemplate,
        ("resource.k8s.io", "resourceslices") => &resource::resource_slice::ResourceSlice,
        ("scheduling.k8s.io", "priorityclasses") => &scheduling::priority_class::PriorityClass,
        ("storage.k8s.io", "csidrivers") => &storage::csi_driver::CsiDriver,
        ("storage.k8s.io", "csinodes") => &storage::csi_node::CsiNode,
        ("storage.k8s.io", "csistoragecapacities") => &storage::csi_storage_capacity::CsiStorageCapacity,
        ("storage.k8s.io", "storageclasses") => &storage::storage_class::StorageClass,
        ("storage.k8s.io", "volumeattachments") => &storage::volume_attachment::VolumeAttachment,
        ("storage.k8s.io", "volumeattributesclasses") => &storage::volume_attributes_class::VolumeAttributesClass,
        ("storagemigration.k8s.io", "storageversionmigrations") => &StorageVersionMigration,
        (group, resource) => previews::strategy(group, resource),
    }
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
