//! Derives the processes above the store from a layout: their names, identities, flags and elections.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use fairlead_plane_history::{Election, Key, ProcessInfo, Role, resource_name};
use fairlead_plane_proxy::Proxy;
use fairlead_tls::client::Identity;

use super::{Layout, Pki, Timing, flags, listen, process_name};
use crate::Error;
use crate::target::Kind;

/// A process that is ready to be started, for real or in the simulation.
pub struct ProcessSpec {
    /// The name of the process, in the history and as a client of the proxy.
    pub name: String,
    /// The role and the election of the process.
    pub info: ProcessInfo,
    /// The arguments after the subcommand.
    pub flags: Vec<String>,
    /// Where an apiserver serves. For any other process, its listener of the proxy.
    pub address: SocketAddr,
    pub(super) kind: Kind,
}

fn election(timing: &Timing, kind: Kind, index: usize) -> Election {
    let extra = timing.lease_step_ms * index as u64;
    let leases = resource_name("coordination.k8s.io", "leases");
    Election {
        lease: Key::new(leases, "kube-system", kind.upstream().unwrap_or_default()),
        lease_duration_ms: timing.lease_duration_ms + extra,
        renew_deadline_ms: timing.renew_deadline_ms + extra,
        retry_period_ms: timing.retry_period_ms,
    }
}

/// Writes the files of each process and registers it with the proxy. Returns the processes with the apiservers first.
///
/// `members` has the URLs of the store, and `apiservers` an address for each apiserver of the layout. Each node gets a
/// subdirectory of `directory`. `journals` is where the fake runtimes keep their state, if the program can.
pub async fn prepare_processes(
    layout: &Layout,
    pki: &Pki,
    proxy: &Proxy,
    members: &[String],
    apiservers: &[SocketAddr],
    directory: &Path,
    journals: Option<&Path>,
) -> Result<Vec<ProcessSpec>, Error> {
    let processes: Vec<_> =
        layout.kinds().flat_map(|(kind, count)| (0..count).map(move |index| (kind, index))).collect();
    let mut specs = Vec::new();
    for (kind, index) in processes {
        let (name, election) = (process_name(kind, index), election(&layout.timing, kind, index));
        let connect = |identity| connect(layout, pki, proxy, &name, identity);
        let (role, address, flags) = match kind {
            Kind::Apiserver => {
                let address = apiservers[index];
                proxy.set_backend(&name, address);
                (Role::Apiserver, address, flags::apiserver(layout, pki, &name, address, members))
            }
            Kind::Controllers => {
                let (address, kubeconfig) =
                    connect(pki.client("system:kube-controller-manager", Some("system:masters"))?).await?;
                (Role::Controller, address, flags::controllers(layout, pki, &kubeconfig, &election))
            }
            Kind::Scheduler => {
                let (address, kubeconfig) = connect(pki.client("system:kube-scheduler", None)?).await?;
                (Role::Scheduler, address, flags::scheduler(&kubeconfig, &election))
            }
            Kind::Node => {
                let (address, kubeconfig) =
                    connect(pki.client(&format!("system:node:{name}"), Some("system:nodes"))?).await?;
                (Role::Node, address, flags::node(layout, pki, &name, &kubeconfig, &directory.join(&name), journals)?)
            }
        };
        let is_elected = matches!(kind, Kind::Controllers | Kind::Scheduler)
            && !flags.iter().any(|flag| flag == "--leader-elect=false");
        let info = ProcessInfo { role, foreign: false, election: is_elected.then_some(election) };
        specs.push(ProcessSpec { name, info, flags, address, kind });
    }
    Ok(specs)
}

/// Opens a client's listener of the proxy, and writes a kubeconfig for it.
async fn connect(
    layout: &Layout,
    pki: &Pki,
    proxy: &Proxy,
    name: &str,
    identity: Identity,
) -> Result<(SocketAddr, PathBuf), Error> {
    let address = listen(proxy, pki, layout, name, &identity).await?;
    Ok((address, pki.kubeconfig(name, &identity, address)?))
}
