//! The programs of a cluster, by our names and upstream's.

/// A program of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Component {
    /// A member of the store.
    Store,
    /// The apiserver.
    Apiserver,
    /// The controller manager.
    Controllers,
    /// The scheduler.
    Scheduler,
    /// The cloud controller manager.
    Cloud,
    /// The node agent.
    NodeAgent,
    /// The controllers of a federation's hub.
    Federation,
}

impl Component {
    /// The subcommand of `fairlead` that runs the component.
    pub const fn command(self) -> &'static str {
        match self {
            Component::Store => "store",
            Component::Apiserver => "apiserver",
            Component::Controllers => "controllers",
            Component::Scheduler => "scheduler",
            Component::Cloud => "cloud-controller-manager",
            Component::NodeAgent => "nodeagent",
            Component::Federation => "federation-controllers",
        }
    }

    /// Upstream's program. A component that elects a leader has a Lease of this name.
    pub const fn upstream(self) -> &'static str {
        match self {
            Component::Store => "etcd",
            Component::Apiserver => "kube-apiserver",
            Component::Controllers => "kube-controller-manager",
            Component::Scheduler => "kube-scheduler",
            Component::Cloud => "cloud-controller-manager",
            Component::NodeAgent => "kubelet",
            Component::Federation => "fairlead-federation-hub",
        }
    }
}
