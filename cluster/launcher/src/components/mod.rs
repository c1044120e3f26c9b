//! `fairlead components`: writes a directory for each component of a cluster, with its own identity and flags.
//!
//! No component gets an administrator's identity or the key of a CA. Running the command again keeps
//! the CAs, and issues every certificate anew. It deletes nothing.

mod bundles;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use fairlead_pki::files;
use ipnet::IpNet;

use crate::admin::print;
use crate::datastore::{DatastoreOptions, Owner};
use crate::encryption::Encryption;
use crate::error::{During as _, Error, Result};
use crate::host::{self, APISERVER_PORT, https};
use crate::options::{duration, server_address};
use crate::secrets::Secrets;
use crate::setup::new_ranges;
use crate::state::DataDir;
use crate::token::Role;
use bundles::Bundles;

/// The cluster's [`Secrets`]. Under a server's name for it, the directory would pass for a server's.
const KEYS: &str = "keys.json";
const MACHINES_MAX: usize = 5000;

/// The flags of `fairlead components`.
#[derive(Debug, clap::Args)]
pub struct ComponentsOptions {
    /// Where to write: a new directory, or that of an earlier run.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Machines that run an apiserver, controllers and a scheduler, separated by commas.
    #[arg(long, value_name = "NAME=IP", value_delimiter = ',', required = true)]
    control_plane: Vec<Machine>,
    /// Machines that run pods, separated by commas. A machine may be in both lists.
    #[arg(long, value_name = "NAME=IP", value_delimiter = ',')]
    nodes: Vec<Machine>,
    /// URL of a load balancer for the apiservers [default: nodes and kubectl use the first, controllers and schedulers their own].
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// Further DNS names and addresses in the apiservers' certificates, separated by commas.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    tls_san: Vec<String>,
    /// Range of pod addresses; fixed at the first run [default: 10.42.0.0/16].
    #[arg(long, value_name = "CIDR")]
    cluster_cidr: Option<IpNet>,
    /// Range of Service addresses; fixed at the first run [default: 10.43.0.0/16].
    #[arg(long, value_name = "CIDR")]
    service_cidr: Option<IpNet>,
    /// Lifetime of the certificates. Run the command again to renew them.
    #[arg(long, value_name = "DURATION", default_value = "8760h", value_parser = duration)]
    certificate_lifetime: Duration,
    #[command(flatten)]
    datastore: DatastoreOptions,
}

#[derive(Clone, Debug)]
pub(crate) struct Machine {
    name: String,
    address: IpAddr,
}

impl FromStr for Machine {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Machine, &'static str> {
        let (name, address) = text.trim().split_once('=').ok_or("expected NAME=IP, such as n1=10.0.0.1")?;
        let name = host::name(Some(name)).map_err(|_| "a name has at most 63 lower-case letters, digits, - and .")?;
        let address = IpAddr::V4(address.parse().map_err(|_| "expected an IPv4 address after =")?);
        host::address(Some(address), None).map_err(|_| "pods and other machines cannot reach this address")?;
        Ok(Machine { name, address })
    }
}

impl ComponentsOptions {
    fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.control_plane.iter().chain(&self.nodes)
    }

    fn check_machines(&self, secrets: &Secrets) -> Result<()> {
        if self.control_plane.len().max(self.nodes.len()) > MACHINES_MAX {
            return Err(Error::permanent(format_args!("a list can have at most {MACHINES_MAX} machines")));
        }
        for machine in self.machines() {
            let conflicts = |other: &&Machine| (other.name == machine.name) != (other.address == machine.address);
            if let Some(other) = self.machines().find(conflicts) {
                return Err(Error::permanent(format_args!(
                    "{}={} and {}={} conflict: a machine has one name and one address",
                    machine.name, machine.address, other.name, other.address
                )));
            }
            new_ranges(machine.address, secrets.cluster_cidr.parse().ok(), secrets.service_cidr.parse().ok())?;
        }
        Ok(())
    }

    /// The keys of an earlier run, or new ones.
    fn secrets(&self, first: &Machine) -> Result<Secrets> {
        if is_unused(&self.directory)? {
            let (pods, services) = new_ranges(first.address, self.cluster_cidr, self.service_cidr)?;
            let secrets = Secrets::generate(pods.to_string(), services.to_string())?;
            return Ok(Secrets { encryption: Encryption::generate()?, ..secrets });
        }
        let data = DataDir::unlocked(&self.directory, Role::Server)?;
        let missing =
            || data.error(format_args!("is not empty and has no {KEYS}; put that back, or name a new directory"));
        let secrets: Secrets = data.read_json(KEYS)?.ok_or_else(missing)?;
        data.check_fixed("--cluster-cidr", self.cluster_cidr.map(|it| it.trunc()), &secrets.cluster_cidr)?;
        data.check_fixed("--service-cidr", self.service_cidr.map(|it| it.trunc()), &secrets.service_cidr)?;
        Ok(secrets)
    }
}

fn is_unused(directory: &Path) -> Result<bool> {
    match directory.read_dir() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(true),
        entries => Ok(entries.during(format_args!("read {}", directory.display()))?.next().is_none()),
    }
}

/// Claims the store for a new cluster, and writes the directories.
///
/// # Errors
/// If a flag is wrong, the store cannot be used or holds another cluster, or a file cannot be written.
pub async fn write_components(options: &ComponentsOptions) -> Result<()> {
    let missing = || Error::permanent("--datastore-endpoint is required; docs/store/production.md sets up a store");
    let datastore = options.datastore.resolve()?.ok_or_else(missing)?;
    let first = options.control_plane.first().ok_or_else(|| Error::permanent("--control-plane is empty"))?;
    let server = options.server.as_deref().map(server_address).transpose().map_err(Error::permanent)?;
    let balancer =
        server.as_ref().and_then(|server| Some(server.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned()));
    let hosts: Vec<_> = options.tls_san.iter().cloned().chain(balancer).collect();
    let server = server.map_or_else(|| https(first.address, APISERVER_PORT), |server| format!("https://{server}"));
    let secrets = options.secrets(first)?;
    options.check_machines(&secrets)?;
    crate::certificates::check_hosts(&secrets, &hosts)?;
    datastore.check_directory(&options.directory, Owner::Components).await?;

    files::create_directory(&options.directory)?;
    let data = DataDir::unlocked(&options.directory, Role::Server)?;
    data.lock()?;
    // Read again, because another run may have written them before the lock.
    let secrets = options.secrets(first)?;
    data.write_json(KEYS, &secrets)?;
    datastore.bind(&data, Owner::Components).await?;
    let bundles = Bundles {
        root: &options.directory,
        secrets: &secrets,
        server: &server,
        is_balanced: options.server.is_some(),
        lifetime: options.certificate_lifetime,
    };
    for machine in &options.control_plane {
        bundles.apiserver(machine, &hosts, &datastore)?;
        bundles.managers(machine)?;
    }
    options.nodes.iter().try_for_each(|machine| bundles.node(machine))?;
    bundles.administrator()?;
    print(format_args!(
        "Copy each machine its own directory, and start each component in the directory of its name: fairlead COMPONENT $(cat flags)\n\
         Once an apiserver runs, grant the components their rights, in {}: kubectl --kubeconfig admin.kubeconfig apply -f rights.yaml\n\
         {KEYS} and admin.kubeconfig give full access; keep them off the machines. See docs/cluster/components.md.",
        options.directory.display()
    ));
    Ok(())
}
