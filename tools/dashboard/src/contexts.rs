//! The contexts of the kubeconfig. There is no current one: each request names its own, so a switch affects only its tab.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use fairlead_inspect::Flags;

use crate::problem::{Cause, Result};
use crate::{Cluster, Settings, lock};

/// Besides the first. The least recently used one is dropped, with its watches and terminals.
const OPEN_MAX: usize = 8;
/// Switching is off by default, because a token that was shared for one cluster would open all the others.
pub(crate) const HOW_TO_SWITCH: &str = "To switch contexts, start the dashboard with --all-contexts.";

pub(crate) struct Contexts {
    flags: Flags,
    /// What the flags' context led to when it was opened.
    server: String,
    open: Mutex<VecDeque<Arc<Cluster>>>,
}

impl Contexts {
    pub(crate) fn new(mut flags: Flags, server: String) -> Contexts {
        flags.namespace = None;
        Contexts { flags, server, open: Mutex::default() }
    }

    /// Whether the kubeconfig now gives the context another server, which a printed command would reach.
    pub(crate) fn has_moved(&self) -> bool {
        self.flags.config().is_ok_and(|config| config.server != self.server)
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.flags.contexts().unwrap_or_default().into_iter().map(|context| context.name).collect()
    }

    fn open(&self, name: &str) -> Result<Arc<Cluster>> {
        let mut open = lock(&self.open);
        let cluster = match open.iter().position(|each| each.context() == name).and_then(|at| open.remove(at)) {
            Some(cluster) => cluster,
            None => Arc::new(Cluster::of_flags(&self.flags.with_context(name))?),
        };
        open.push_front(Arc::clone(&cluster));
        open.truncate(OPEN_MAX);
        Ok(cluster)
    }
}

/// The cluster of the query's `context`; `None` for the one that the dashboard was started with.
pub(crate) fn select(settings: &Settings, query: &str) -> Result<Option<Arc<Cluster>>> {
    let name = form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "context").unwrap_or_default().1;
    match &settings.cluster {
        _ if name.is_empty() => Ok(None),
        Some(first) if first.context() == name => Ok(None),
        Some(first) if !settings.all_contexts => {
            Err(Cause::Forbidden.with(format!("the dashboard shows only {}. {HOW_TO_SWITCH}", first.label())))
        }
        Some(Cluster { contexts: Some(contexts), .. }) => contexts.open(&name).map(Some),
        _ => Err(Cause::NotFound.with(format!("the dashboard has no context {name:?}"))),
    }
}

/// Identifies a cluster in a header. A tab repeats the first one that it got: after a restart of the dashboard, the same name may
/// stand for another server.
pub(crate) fn pin(cluster: &Cluster) -> String {
    crate::view::query(&[("context", cluster.context()), ("server", &cluster.config.server)])
}
