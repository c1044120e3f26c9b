//! Controllers for nodes, endpoints, ServiceCIDRs, volumes, ResourceClaims, certificates, bootstrap tokens and storage migrations.
//!
//! They follow those of kube-controller-manager 1.36. [`CONTROLLERS`] lists them, and [`Settings`] holds their flags.

use fairlead_client::controller::Start;

mod bootstrap;
mod certificates;
mod endpoints;
mod finalizer;
mod ignored;
mod node;
mod resource_claim;
mod service_cidr;
mod settings;
mod storage_migration;
mod support;
mod volume;

#[cfg(test)]
mod finalizer_test;
#[cfg(test)]
mod settings_test;
#[cfg(test)]
mod storage_migration_test;

#[cfg(fuzzing)]
pub use certificates::fuzz_request;
pub use settings::Settings;

macro_rules! start {
    ($run:path) => {
        |context, settings| Box::pin($run(context, settings))
    };
}

/// The controllers, by upstream's canonical names.
pub const CONTROLLERS: &[(&str, Start<Settings>)] = &[
    ("endpoints-controller", start!(endpoints::legacy::run)),
    ("endpointslice-controller", start!(endpoints::slice::run)),
    ("endpointslice-mirroring-controller", start!(endpoints::mirroring::run)),
    ("node-lifecycle-controller", start!(node::lifecycle::run)),
    ("taint-eviction-controller", start!(node::eviction::run)),
    ("node-ipam-controller", start!(node::ipam::run)),
    ("pod-garbage-collector-controller", start!(node::pod_gc::run)),
    ("persistentvolume-binder-controller", start!(volume::binder::run)),
    ("persistentvolume-protection-controller", start!(volume::protection::run_for_volumes)),
    ("persistentvolumeclaim-protection-controller", start!(volume::protection::run_for_claims)),
    ("volumeattributesclass-protection-controller", start!(volume::attributes_class::run)),
    ("service-cidr-controller", start!(service_cidr::run)),
    ("resourceclaim-controller", start!(resource_claim::run)),
    ("ephemeral-volume-controller", start!(volume::ephemeral::run)),
    ("certificatesigningrequest-approving-controller", start!(certificates::approver::run)),
    ("certificatesigningrequest-signing-controller", start!(certificates::signer::run)),
    ("certificatesigningrequest-cleaner-controller", start!(certificates::cleaner::run)),
    ("bootstrap-signer-controller", start!(bootstrap::signer::run)),
    ("token-cleaner-controller", start!(bootstrap::cleaner::run)),
    ("storage-version-migrator-controller", start!(storage_migration::run)),
    ("ignored-settings-controller", start!(ignored::run)),
];
