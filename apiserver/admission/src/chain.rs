//! The plugins that flags ask for, in upstream's order.
//!
//! Promises: a name that upstream does not know is refused, and so is one that is not done here or told what it cannot do: nothing
//! is ignored.
//! Source: k8s.io/kubernetes `pkg/kubeapiserver/options/plugins.go`, apiserver `pkg/server/options/admission.go`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_api::schema::Registry;
use fairlead_api::text::quote;
use serde::Deserialize;

use super::always::{AlwaysAdmit, AlwaysDeny, AlwaysPullImages};
use super::certificates::{Act, ForSigner, SubjectRestriction};
use super::default_class::DefaultClass;
use super::event_rate::{self, EventRateLimit};
use super::external_ips::DenyServiceExternalIps;
use super::image_policy::ImagePolicy;
use super::in_use::StorageObjectInUseProtection;
use super::limits::LimitRanger;
use super::namespaces::{AutoProvision, Exists, Lifecycle};
use super::node_restriction::NodeRestriction;
use super::node_taint::TaintNodesByCondition;
use super::owners::OwnerReferences;
use super::placement::{AntiAffinity, PodNodeSelector};
use super::pod_security::{self, PodSecurity};
use super::policies::{Mutating, Policies, Validating};
use super::priority::Priority;
use super::privileged::{DENY_PRIVILEGED, DenyPrivileged};
use super::quota::{self, ResourceQuota};
use super::resize::{ClaimResize, PodResize};
use super::runtime_class::RuntimeClass;
use super::service_account::ServiceAccount;
use super::settings::Settings;
use super::toleration_limits::{self, PodTolerationRestriction};
use super::tolerations::{DefaultTolerationSeconds, ExtendedResourceToleration};
use super::topology::PodTopologyLabels;
use super::webhooks::{Phase, Webhooks};
use super::{NamedPlugin, Plugin};
use crate::authz::Authorizer;
use crate::config;
use crate::metrics;
use crate::objects::Objects;
use crate::webhook::Identities;
use crate::world::World;

/// What plugins work with.
#[derive(Clone, Debug)]
pub struct Parts {
    /// The cluster.
    pub objects: Arc<dyn Objects>,
    /// Who may do what.
    pub authorizer: Arc<dyn Authorizer>,
    /// Which kinds there are.
    pub resources: Registry,
    /// Time and chance.
    pub world: Arc<dyn World>,
    /// Where webhooks and policies are counted.
    pub metrics: metrics::Admission,
}

/// Why there is no such chain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A flag names what upstream does not have.
    #[error("{flag} plugin {} is unknown", quote(plugin))]
    Unknown {
        /// Without its dashes.
        flag: &'static str,
        /// The name.
        plugin: String,
    },
    /// Plugins are asked for and left out.
    #[error("[{}] in enable-admission-plugins and disable-admission-plugins overlapped", .0.join(" "))]
    Both(Vec<String>),
    /// Upstream has it, and we do not.
    #[error("{flag} plugin {} is not supported; remove it", quote(plugin))]
    Unsupported {
        /// Without its dashes.
        flag: &'static str,
        /// The name.
        plugin: String,
    },
    /// The file of settings is none.
    #[error("unable to read admission control configuration from {0:?}: {1}")]
    Settings(PathBuf, String),
    /// A plugin's settings are none.
    #[error("couldn't init admission plugin {0:?}: {1}")]
    Plugin(String, String),
}

/// How a plugin stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    /// Unless it is left out.
    Usual,
    /// If it is asked for.
    Asked,
    /// Behind a feature gate that is off: it is known and does nothing.
    Gated,
    /// It is gone from upstream's list, and still in old command lines.
    Unsupported,
}

use Use::{Asked, Gated, Unsupported, Usual};

const ORDER: [(&str, Use); 45] = [
    // First, because upstream checks this before any validating plugin.
    (DENY_PRIVILEGED, Asked),
    ("AlwaysAdmit", Asked),
    ("NamespaceAutoProvision", Asked),
    ("NamespaceLifecycle", Usual),
    ("NamespaceExists", Asked),
    ("LimitPodHardAntiAffinityTopology", Asked),
    ("LimitRanger", Usual),
    ("ServiceAccount", Usual),
    ("NodeRestriction", Asked),
    ("TaintNodesByCondition", Usual),
    ("AlwaysPullImages", Asked),
    ("ImagePolicyWebhook", Asked),
    ("PodSecurity", Usual),
    ("PodNodeSelector", Asked),
    ("Priority", Usual),
    ("DefaultTolerationSeconds", Usual),
    ("PodTolerationRestriction", Asked),
    ("EventRateLimit", Asked),
    ("ExtendedResourceToleration", Asked),
    ("DefaultStorageClass", Usual),
    ("StorageObjectInUseProtection", Usual),
    ("PodGroupProtection", Gated),
    ("OwnerReferencesPermissionEnforcement", Asked),
    ("PersistentVolumeClaimResize", Usual),
    ("RuntimeClass", Usual),
    ("CertificateApproval", Usual),
    ("CertificateSigning", Usual),
    ("ClusterTrustBundleAttest", Usual),
    ("CertificateSubjectRestriction", Usual),
    ("DefaultIngressClass", Usual),
    ("DenyServiceExternalIPs", Asked),
    ("PodTopologyLabels", Usual),
    ("PodGroupWorkloadExists", Gated),
    ("NodeDeclaredFeatureValidator", Gated),
    ("JobValidation", Gated),
    ("PodResizeValidator", Usual),
    ("MutatingAdmissionPolicy", Usual),
    ("MutatingAdmissionWebhook", Usual),
    ("ValidatingAdmissionPolicy", Usual),
    ("ValidatingAdmissionWebhook", Usual),
    ("ResourceQuota", Usual),
    ("AlwaysDeny", Asked),
    ("PersistentVolumeLabel", Unsupported),
    ("SecurityContextDeny", Unsupported),
    ("PodSecurityPolicy", Unsupported),
];

/// A plugin that no file says anything to.
fn plain(name: &str, parts: &Parts, settings: &config::Admission) -> Option<Arc<dyn Plugin>> {
    let (objects, authorizer, resources) =
        (Arc::clone(&parts.objects), Arc::clone(&parts.authorizer), parts.resources.clone());
    let signer = |act| Arc::new(ForSigner { authorizer: Arc::clone(&parts.authorizer), act });
    Some(match name {
        DENY_PRIVILEGED => Arc::new(DenyPrivileged),
        "AlwaysAdmit" => Arc::new(AlwaysAdmit),
        "NamespaceAutoProvision" => Arc::new(AutoProvision(objects)),
        "NamespaceLifecycle" => Arc::new(Lifecycle::new(objects)),
        "NamespaceExists" => Arc::new(Exists(objects)),
        "LimitPodHardAntiAffinityTopology" => Arc::new(AntiAffinity),
        "LimitRanger" => Arc::new(LimitRanger(objects)),
        "ServiceAccount" => Arc::new(ServiceAccount { objects, world: Arc::clone(&parts.world) }),
        "NodeRestriction" => Arc::new(NodeRestriction { objects, authorizer }),
        "TaintNodesByCondition" => Arc::new(TaintNodesByCondition),
        "AlwaysPullImages" => Arc::new(AlwaysPullImages),
        "Priority" => Arc::new(Priority(objects)),
        "DefaultTolerationSeconds" => {
            let (not_ready, unreachable) = settings.toleration_seconds;
            Arc::new(DefaultTolerationSeconds { not_ready: not_ready.into(), unreachable: unreachable.into() })
        }
        "ExtendedResourceToleration" => Arc::new(ExtendedResourceToleration),
        "DefaultStorageClass" => Arc::new(DefaultClass::storage(objects)),
        "StorageObjectInUseProtection" => Arc::new(StorageObjectInUseProtection),
        "OwnerReferencesPermissionEnforcement" => Arc::new(OwnerReferences { authorizer, resources }),
        "PersistentVolumeClaimResize" => Arc::new(ClaimResize(objects)),
        "RuntimeClass" => Arc::new(RuntimeClass(objects)),
        "CertificateApproval" => signer(Act::Approve),
        "CertificateSigning" => signer(Act::Sign),
        "ClusterTrustBundleAttest" => signer(Act::Attest),
        "CertificateSubjectRestriction" => Arc::new(SubjectRestriction),
        "DefaultIngressClass" => Arc::new(DefaultClass::ingress(objects)),
        "DenyServiceExternalIPs" => Arc::new(DenyServiceExternalIps),
        "PodTopologyLabels" => Arc::new(PodTopologyLabels(objects)),
        "PodResizeValidator" => Arc::new(PodResize(objects)),
        "AlwaysDeny" => Arc::new(AlwaysDeny),
        _ => return None,
    })
}

const VERSION: &str = "apiserver.config.k8s.io/v1";

/// What the plugins for webhooks may be told.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ForWebhooks {
    kube_config_file: String,
    static_manifests_dir: String,
}

/// What the plugins for policies may be told.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ForPolicies {
    static_manifests_dir: String,
}

/// Refuses webhooks and policies out of files: that gate is off.
fn no_manifests(plugin: &str, folder: &str) -> Result<(), Error> {
    if folder.is_empty() {
        return Ok(());
    }
    let why = format!(
        "static manifests dir {} configured but ManifestBasedAdmissionControlConfig feature gate is not enabled",
        quote(folder)
    );
    Err(Error::Plugin(plugin.to_owned(), why))
}

/// A plugin to which a file may say something.
fn told(name: &str, parts: &Parts, file: &Settings) -> Result<Option<Arc<dyn Plugin>>, Error> {
    let (objects, authorizer, resources) =
        (Arc::clone(&parts.objects), Arc::clone(&parts.authorizer), parts.resources.clone());
    let wrong = |why: String| Error::Plugin(name.to_owned(), why);
    let webhooks = |phase| -> Result<Arc<dyn Plugin>, Error> {
        let told: ForWebhooks = file.of(name, &[(VERSION, "WebhookAdmissionConfiguration")])?.unwrap_or_default();
        no_manifests(name, &told.static_manifests_dir)?;
        let identities = match told.kube_config_file.as_str() {
            "" => Identities::default(),
            path if !Path::new(path).is_absolute() => {
                return Err(wrong(format!(
                    "kubeConfigFile: Invalid value: {}: must be an absolute file path",
                    quote(path)
                )));
            }
            path => Identities::read(Path::new(path)).map_err(|error| wrong(error.to_string()))?,
        };
        let (objects, authorizer) = (Arc::clone(&parts.objects), Arc::clone(&parts.authorizer));
        Ok(Arc::new(
            Webhooks::new(phase, objects, authorizer, parts.resources.clone(), identities).counted(&parts.metrics),
        ))
    };
    Ok(Some(match name {
        "ImagePolicyWebhook" => {
            let settings = file.plain(name)?.unwrap_or_default();
            Arc::new(ImagePolicy::new(settings, |path| file.beside(path)).map_err(wrong)?)
        }
        "PodSecurity" => {
            let settings = file.of(name, &pod_security::settings::KINDS)?.unwrap_or_default();
            Arc::new(PodSecurity::new(objects, authorizer, settings).map_err(wrong)?)
        }
        "PodNodeSelector" => {
            Arc::new(PodNodeSelector::new(objects, file.plain(name)?.unwrap_or_default()).map_err(wrong)?)
        }
        "PodTolerationRestriction" => {
            let settings = file.of(name, &toleration_limits::KINDS)?.unwrap_or_default();
            Arc::new(PodTolerationRestriction::new(objects, &settings).map_err(wrong)?)
        }
        "EventRateLimit" => {
            Arc::new(EventRateLimit::new(file.of(name, &event_rate::KINDS)?.unwrap_or_default()).map_err(wrong)?)
        }
        "MutatingAdmissionPolicy" => {
            let told: ForPolicies =
                file.of(name, &[(VERSION, "MutatingAdmissionPolicyConfiguration")])?.unwrap_or_default();
            no_manifests(name, &told.static_manifests_dir)?;
            Arc::new(Mutating(Policies::new(objects, authorizer, resources).counted(&parts.metrics)))
        }
        "MutatingAdmissionWebhook" => webhooks(Phase::Mutating)?,
        "ValidatingAdmissionPolicy" => {
            let told: ForPolicies =
                file.of(name, &[(VERSION, "ValidatingAdmissionPolicyConfiguration")])?.unwrap_or_default();
            no_manifests(name, &told.static_manifests_dir)?;
            Arc::new(Validating(Policies::new(objects, authorizer, resources).counted(&parts.metrics)))
        }
        "ValidatingAdmissionWebhook" => webhooks(Phase::Validating)?,
        "ResourceQuota" => {
            Arc::new(ResourceQuota::new(objects, file.of(name, &quota::limited::KINDS)?.unwrap_or_default()))
        }
        _ => return Ok(None),
    }))
}

const ENABLE: &str = "enable-admission-plugins";
const ONLY: &str = "admission-control";

fn check(settings: &config::Admission) -> Result<(), Error> {
    let only = settings.only.as_deref().unwrap_or_default();
    for (flag, plugins) in
        [(ENABLE, &*settings.enabled), ("disable-admission-plugins", &*settings.disabled), (ONLY, only)]
    {
        if let Some(plugin) = plugins.iter().find(|name| !ORDER.iter().any(|(each, _)| each == name)) {
            return Err(Error::Unknown { flag, plugin: plugin.clone() });
        }
    }
    let mut both: Vec<String> =
        settings.enabled.iter().filter(|name| settings.disabled.contains(name)).cloned().collect();
    both.sort_unstable();
    both.dedup();
    if both.is_empty() { Ok(()) } else { Err(Error::Both(both)) }
}

/// The plugins in the order in which they review.
///
/// # Errors
/// [`Error`] for names that cannot be honoured.
pub fn chain(settings: &config::Admission, parts: &Parts) -> Result<Vec<NamedPlugin>, Error> {
    check(settings)?;
    let (mut chain, file) = (Vec::new(), Settings::read(settings.config.as_deref())?);
    for (name, how) in ORDER {
        let is = |list: &[String]| list.iter().any(|each| each == name);
        let (flag, asked) = settings.only.as_ref().map_or((ENABLE, &settings.enabled), |only| (ONLY, only));
        let is_wanted = match how {
            Unsupported if is(asked) => return Err(Error::Unsupported { flag, plugin: name.to_owned() }),
            Usual if settings.only.is_none() => !is(&settings.disabled),
            Usual | Asked => is(asked),
            Gated | Unsupported => false,
        };
        if is_wanted {
            let plugin =
                plain(name, parts, settings).map_or_else(|| told(name, parts, &file), |plugin| Ok(Some(plugin)));
            chain.extend(plugin?.map(|plugin| (name, plugin)));
        }
    }
    Ok(chain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authz::AlwaysAllow;
    use crate::objects::memory::Memory;
    use crate::world::testing::Still;

    fn names(enabled: &[&str], disabled: &[&str]) -> Result<Vec<&'static str>, String> {
        chosen(enabled, disabled, None)
    }

    fn chosen(enabled: &[&str], disabled: &[&str], only: Option<&[&str]>) -> Result<Vec<&'static str>, String> {
        let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let settings = config::Admission {
            enabled: list(enabled),
            disabled: list(disabled),
            only: only.map(list),
            config: None,
            toleration_seconds: (300, 300),
        };
        let parts = Parts {
            objects: Arc::new(Memory::default()),
            authorizer: Arc::new(AlwaysAllow),
            resources: Registry::builtin(),
            world: Arc::new(Still::default()),
            metrics: metrics::Admission::default(),
        };
        let chain = chain(&settings, &parts).map_err(|error| error.to_string())?;
        Ok(chain.iter().map(|(name, _)| *name).collect())
    }

    #[test]
    fn all_that_are_usual_are_there_in_order() {
        let expected: Vec<&str> = ORDER.iter().filter(|(_, how)| *how == Usual).map(|(name, _)| *name).collect();
        assert_eq!(names(&[], &[]).unwrap(), expected);
        // These do nothing without settings, and say so.
        let has_settings = |name: &str| ["EventRateLimit", "ImagePolicyWebhook"].contains(&name);
        let all = ORDER.iter().filter(|(name, how)| *how == Asked && !has_settings(name));
        let all: Vec<&str> = all.map(|(name, _)| *name).collect();
        assert_eq!(names(&all, &[]).unwrap().len(), expected.len() + all.len());
        assert_eq!(
            names(&["NodeRestriction"], &["LimitRanger"]).unwrap()[..3],
            ["NamespaceLifecycle", "ServiceAccount", "NodeRestriction"]
        );
    }

    #[test]
    fn a_whole_list_leaves_out_the_usual_ones() {
        let only = |names: &[&str]| chosen(&[], &[], Some(names));
        assert_eq!(only(&[]).unwrap(), [""; 0]);
        assert_eq!(only(&["NodeRestriction", "LimitRanger"]).unwrap(), ["LimitRanger", "NodeRestriction"]);
        assert_eq!(only(&["X"]).unwrap_err(), r#"admission-control plugin "X" is unknown"#);
        let gone = r#"admission-control plugin "SecurityContextDeny" is not supported; remove it"#;
        assert_eq!(only(&["SecurityContextDeny"]).unwrap_err(), gone);
    }

    #[test]
    fn names_that_cannot_be_honoured_are_refused() {
        for (enabled, disabled, expected) in [
            (&["X"][..], &[][..], r#"enable-admission-plugins plugin "X" is unknown"#),
            (&[], &["X"], r#"disable-admission-plugins plugin "X" is unknown"#),
            (
                &["AlwaysAdmit"],
                &["AlwaysAdmit"],
                "[AlwaysAdmit] in enable-admission-plugins and disable-admission-plugins overlapped",
            ),
            (
                &["PodSecurityPolicy"],
                &[],
                r#"enable-admission-plugins plugin "PodSecurityPolicy" is not supported; remove it"#,
            ),
            (
                &["EventRateLimit"],
                &[],
                r#"couldn't init admission plugin "EventRateLimit": limits: Invalid value: []: must not be empty"#,
            ),
        ] {
            assert_eq!(names(enabled, disabled).unwrap_err(), expected);
        }
    }
}
