//! The finalizers of VolumeAttributesClasses, ServiceCIDRs, ResourceClaims and in-tree volumes hold while needed, and no longer.

use fairlead_harness::{Cluster, crash_after_every_write, parse};
use fairlead_typed::ResourceKind;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use fairlead_typed::networking_v1::{IPAddress, ServiceCIDR};
use fairlead_typed::resource_v1::ResourceClaim;
use fairlead_typed::storage_v1::VolumeAttributesClass;

use crate::support::start;

const VOLUME: &str = "{metadata: {name: v, finalizers: [kubernetes.io/pv-controller]}, spec: {capacity: {storage: 1Gi},
    accessModes: [ReadWriteOnce], csi: {driver: example.com, volumeHandle: h}, volumeAttributesClassName: of-volume}}";

fn names<K: ResourceKind>(cluster: &Cluster) -> Vec<String> {
    cluster.list::<K>().iter().map(|object| object.name().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn an_attributes_class_is_held_while_a_volume_or_claim_names_it() {
    crash_after_every_write(async |cluster| {
        let classes = ["of-claim", "of-volume", "unused"];
        for name in classes {
            let class = format!("{{metadata: {{name: {name}}}, driverName: example.com, parameters: {{a: b}}}}");
            cluster.create(parse::<VolumeAttributesClass>(&class));
        }
        cluster.create(parse::<PersistentVolume>(VOLUME));
        let _running = start(cluster, &["volumeattributesclass-protection", "persistentvolume-protection"], &[]);
        cluster.advance(10).await;
        cluster.freeze::<PersistentVolumeClaim>(true);
        cluster.create(parse::<PersistentVolumeClaim>(
            "{metadata: {name: c}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}},
              volumeAttributesClassName: of-claim}}",
        ));
        classes.iter().for_each(|name| cluster.delete::<VolumeAttributesClass>(name));
        cluster.advance(10).await;
        assert_eq!(names::<VolumeAttributesClass>(cluster), ["of-claim", "of-volume"]);
        cluster.delete::<PersistentVolumeClaim>("c");
        cluster.delete::<PersistentVolume>("v");
        cluster.freeze::<PersistentVolumeClaim>(false);
        cluster.advance(30).await;
        assert_eq!(names::<VolumeAttributesClass>(cluster), [""; 0]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_service_cidr_is_held_while_only_it_covers_an_address() {
    crash_after_every_write(async |cluster| {
        for (name, cidr) in [("narrow", "10.200.0.0/24"), ("unused", "fd00::/112"), ("wide", "10.200.0.0/16")] {
            cluster
                .create(parse::<ServiceCIDR>(&format!("{{metadata: {{name: {name}}}, spec: {{cidrs: ['{cidr}']}}}}")));
        }
        let ready = || cluster.get::<ServiceCIDR>("wide").status().condition("Ready").unwrap().status().to_owned();
        let _running = start(cluster, &["service-cidr"], &[]);
        cluster.advance(10).await;
        assert_eq!(ready(), "True");
        cluster.freeze::<IPAddress>(true);
        cluster.create(parse::<IPAddress>(
            "{metadata: {name: 10.200.0.9, labels: {ipaddress.kubernetes.io/managed-by: ipallocator.k8s.io}},
              spec: {parentRef: {resource: services, namespace: default, name: s}}}",
        ));
        for name in ["unused", "narrow", "wide"] {
            cluster.delete::<ServiceCIDR>(name);
            cluster.advance(5).await;
            assert!(cluster.find::<ServiceCIDR>(name).is_some());
            cluster.advance(15).await;
        }
        assert_eq!(names::<ServiceCIDR>(cluster), ["wide"]);
        assert_eq!(ready(), "False");
        cluster.delete::<IPAddress>("10.200.0.9");
        cluster.freeze::<IPAddress>(false);
        cluster.advance(40).await;
        assert_eq!(names::<ServiceCIDR>(cluster), [""; 0]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_resource_claim_is_held_until_its_pod_is_gone() {
    crash_after_every_write(async |cluster| {
        let pod = cluster.create(parse::<Pod>("{metadata: {name: p}, spec: {containers: [{name: c, image: i}]}}"));
        let claim = "{metadata: {name: c, finalizers: [resource.kubernetes.io/delete-protection]},
            status: {allocation: {}, reservedFor: [{resource: pods, name: p, uid: UID}]}}";
        cluster.create(parse::<ResourceClaim>(&claim.replace("UID", pod.uid())));
        let _running = start(cluster, &["resourceclaim"], &[]);
        cluster.delete::<ResourceClaim>("c");
        cluster.advance(10).await;
        assert!(cluster.get::<ResourceClaim>("c").status().allocation().is_some());
        cluster.force_delete::<Pod>("p");
        cluster.advance(10).await;
        assert_eq!(names::<ResourceClaim>(cluster), [""; 0]);
    })
    .await;
}
