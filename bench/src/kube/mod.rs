//! The Kubernetes API under load: ours and a real kube-apiserver, each as a process of its own before a store of the same kind.
//!
//! [`Program`] is whom, [`serving`] starts and ends it, [`connection`] is what all clients ask through, as cheaply as can be,
//! since they share the machine with what they measure. The other files are a workload each.
//! Promises: both servers get the same flags, certificates, store and requests, and the CPU that is shown is that of the
//! apiserver alone. Does not: measure who may do what, or fairness between users, for the client is an administrator.

mod connection;
#[cfg(feature = "apiserver")]
mod credentials;
mod footprint;
mod lease;
mod list;
mod objects;
mod pods;
mod program;
mod serving;
mod watch;

pub use program::Program;

pub(crate) use list::Way;
pub(crate) use serving::Serving;

use crate::Error;
use crate::sample::Sample;
use crate::target::Running;
use crate::workload::Settings;

/// What is asked.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ask {
    CreatePod { clients: usize },
    GetPod { clients: usize },
    RenewLease { clients: usize },
    List(Way),
    Watch { watchers: usize },
    Footprint,
}

impl Ask {
    /// One repetition on an apiserver that runs.
    pub(crate) async fn measure(self, target: &Running, settings: &Settings) -> Result<Sample, Error> {
        let window = settings.window();
        match self {
            Ask::CreatePod { clients } => pods::create(target, clients, window).await,
            Ask::GetPod { clients } => pods::get(target, clients, settings.keys, window).await,
            Ask::RenewLease { clients } => lease::measure(target, clients, window).await,
            Ask::List(way) => list::measure(target, way, settings.keys, window).await,
            Ask::Watch { watchers } => watch::measure(target, watchers, settings.length).await,
            Ask::Footprint => footprint::measure(target, settings.keys).await,
        }
    }
}
