//! Which implementation runs each component.

use anyhow::Context as _;

use self::Agent::{Containerd, Embedded, Kubelet};
use self::Origin::{Ours, Upstream};

/// Whose program it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Upstream,
    Ours,
}

/// What runs the pods of the real node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Agent {
    /// Upstream's kubelet on containerd.
    Kubelet,
    /// Our node agent on containerd.
    Containerd,
    /// Our node agent with its embedded runtime.
    Embedded,
}

/// One choice for every component. The store is always ours.
#[derive(Clone, Copy)]
pub(crate) struct Mix {
    pub(crate) name: &'static str,
    pub(crate) apiserver: Origin,
    pub(crate) controllers: Origin,
    pub(crate) scheduler: Origin,
    pub(crate) agent: Agent,
}

const MIXES: [Mix; 9] = [
    mix("upstream", [Upstream, Upstream, Upstream], Kubelet),
    mix("upstream-but-controllers", [Upstream, Ours, Upstream], Kubelet),
    mix("upstream-but-scheduler", [Upstream, Upstream, Ours], Kubelet),
    mix("upstream-but-kubelet", [Upstream, Upstream, Upstream], Containerd),
    mix("ours", [Ours, Ours, Ours], Embedded),
    mix("ours-containerd", [Ours, Ours, Ours], Containerd),
    mix("ours-but-controllers", [Ours, Upstream, Ours], Embedded),
    mix("ours-but-scheduler", [Ours, Ours, Upstream], Containerd),
    mix("ours-but-kubelet", [Ours, Ours, Ours], Kubelet),
];

const fn mix(name: &'static str, [apiserver, controllers, scheduler]: [Origin; 3], agent: Agent) -> Mix {
    Mix { name, apiserver, controllers, scheduler, agent }
}

impl Mix {
    /// The mix of this name.
    pub(crate) fn named(name: &str) -> anyhow::Result<Mix> {
        let found = MIXES.into_iter().find(|mix| mix.name == name);
        found.with_context(|| format!("no mix is called {name:?}; there are {:?}", MIXES.map(|mix| mix.name)))
    }

    /// The mixes of a list separated by commas, or of `all`.
    pub(crate) fn list(names: &str) -> anyhow::Result<Vec<Mix>> {
        if names == "all" { Ok(MIXES.to_vec()) } else { names.split(',').map(Mix::named).collect() }
    }
}
