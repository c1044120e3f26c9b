//! Admission: whether a write is fit for this cluster, and what it has to be made into.
//!
//! ```text
//! decoded, defaulted ─▶ admit: each plugin in order, may change ─▶ prepared, validated ─▶ validate: each in order ─▶ stored
//!                            ╰─ once more, if a webhook or a policy has changed anything (see `rounds`)
//! ```
//!
//! One file a plugin, or a few that are alike; [`chain()`] puts those together that flags ask for.
//! Does not: see reads. Source: apiserver `pkg/admission/{interfaces,chain,errors}.go`.

mod admin_access;
mod always;
mod certificates;
mod chain;
pub mod config;
mod counts;
mod default_class;
pub mod escalation;
mod event_rate;
mod expressions;
mod external_ips;
mod followed;
mod hosts;
mod image_policy;
mod in_use;
mod limits;
mod matching;
mod namespaces;
mod node_audiences;
mod node_restriction;
mod node_taint;
mod owners;
mod parts;
mod placement;
mod pod_security;
mod policies;
mod priority;
mod privileged;
mod quota;
mod resize;
mod rounds;
mod runtime_class;
mod service_account;
mod settings;
#[cfg(test)]
mod testing;
mod times;
mod toleration_limits;
mod tolerations;
mod topology;
mod webhooks;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::{GroupResource, GroupVersionKind, Name};
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;
use fairlead_api::user::User;
use fairlead_apiserver_auth::authz;
use fairlead_apiserver_base::{expiring, file, metrics, objects, remote, service, timeline, webhook, world};
use tokio_util::sync::CancellationToken;

pub use admin_access::AdminAccess;
pub use chain::{Error, Parts, chain};
pub use expressions::{DeviceSelectors, Expressions, check_types};
pub use hosts::{HostOwnership, covers as covers_host, held as held_hosts, keeping as gateways_keeping_host};
pub use pod_security::node_access;
pub use privileged::DENY_PRIVILEGED;
pub use rounds::Rounds;
pub use times::{Step, Times};

/// What the write does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// A new object, or a POST to a subresource.
    Create,
    /// A change, a patch included.
    Update,
    /// A deletion.
    Delete,
    /// A connection to a subresource, as in `exec`.
    Connect,
}

impl Operation {
    /// As it stands in webhook rules.
    pub fn word(self) -> &'static str {
        match self {
            Operation::Create => "CREATE",
            Operation::Update => "UPDATE",
            Operation::Delete => "DELETE",
            Operation::Connect => "CONNECT",
        }
    }
}

/// A write under review.
#[derive(Clone, Debug)]
pub struct Review {
    /// What it does.
    pub operation: Operation,
    /// The kind of the object, in the version of the request.
    pub kind: GroupVersionKind,
    /// The resource's plural; group and version are the kind's, but for subresources of foreign kinds.
    pub resource: Name,
    /// The resource's group.
    pub resource_group: Name,
    /// The resource's version.
    pub resource_version: Name,
    /// The subresource; empty for the object itself.
    pub subresource: Name,
    /// The namespace; empty for cluster-scoped objects.
    pub namespace: String,
    /// The object's name; empty when it is still to be generated.
    pub name: String,
    /// The object as it is to be; none for deletions.
    pub object: Option<Object>,
    /// The object as it is; none for creations.
    pub old: Option<Arc<Object>>,
    /// The request's options: `CreateOptions`, `UpdateOptions`, `DeleteOptions`, without kind and version.
    pub options: Map,
    /// Whether nothing will be stored.
    pub dry_run: bool,
    /// Who asks.
    pub user: Arc<User>,
    /// What the client is to be told though the write goes through.
    pub warnings: Vec<String>,
    /// What the audit log is to say: key and value.
    pub annotations: Vec<(String, String)>,
    /// How often it has been reviewed, and by whom it will be again.
    pub rounds: Rounds,
    /// How long webhooks have kept it waiting.
    pub waited: Duration,
    /// Set by a reviewer that never has a say in this step.
    pub was_idle: bool,
}

impl Review {
    /// Whether it is about this resource itself, and not a subresource.
    pub fn is_of(&self, group: &str, resource: &str) -> bool {
        self.resource_group == group && self.resource == resource && self.subresource.is_empty()
    }

    /// The resource, as errors name it.
    pub fn group_resource(&self) -> GroupResource {
        GroupResource { group: self.resource_group.clone(), resource: self.resource.clone() }
    }

    /// Whether an administrator updates the record of a Node's deletion, as a server does to admit a machine again. No policy or webhook
    /// was asked when the apiserver created it, so one that rejects it now would lock the machine out.
    fn updates_node_deletion(&self) -> bool {
        use fairlead_typed::well_known::{NodeDeletion, SYSTEM};
        self.operation == Operation::Update
            && self.is_of("", "configmaps")
            && self.namespace == SYSTEM
            && self.name.starts_with(&NodeDeletion::name(""))
            && self.user.groups.iter().any(|group| group == "system:masters")
    }

    /// The object's name, or what it will be made from.
    fn shown_name(&self) -> &str {
        let names = self.object.iter().flat_map(|object| [object.name(), object.generate_name()]);
        std::iter::once(self.name.as_str()).chain(names).find(|name| !name.is_empty()).unwrap_or("Unknown")
    }

    /// Refuses it, in the words in which plugins do.
    pub fn forbidden(&self, why: &str) -> Status {
        Status::forbidden(&self.group_resource(), self.shown_name(), why)
    }

    /// The object to change, if it is a new one of this resource.
    fn created(&mut self, group: &str, resource: &str) -> Option<&mut Object> {
        let is_meant = self.operation == Operation::Create && self.is_of(group, resource);
        self.object.as_mut().filter(|_| is_meant)
    }
}

/// A plugin with its name in `--enable-admission-plugins` and in metrics.
pub type NamedPlugin = (&'static str, Arc<dyn Plugin>);

/// A reviewer. Both calls may come more than once for a write, with newer objects.
#[async_trait]
pub trait Plugin: fmt::Debug + Send + Sync {
    /// Whether it has a say in connections, too.
    fn judges_connections(&self) -> bool {
        false
    }

    /// Follows what it decides by, until `end`. Most have nothing to follow.
    async fn follow(&self, end: &CancellationToken) {
        let _ = end;
    }

    /// Changes the object as needed.
    ///
    /// # Errors
    /// The status with which the write is refused.
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        review.was_idle = true;
        Ok(())
    }

    /// Judges the object as it will be stored; changes to it are lost.
    ///
    /// # Errors
    /// The status with which the write is refused.
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        review.was_idle = true;
        Ok(())
    }
}
