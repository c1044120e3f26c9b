//! The commands that are run beside a server: rotations, and the removal of another server.
//!
//! A command only starts a rotation and reports on it. The servers carry it out, so the command may be interrupted.

mod account_key;

use std::fmt::Display;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use fairlead_client::rest::{DeleteOptions, found};
use fairlead_client::typed::Api;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;
use tokio::time::{Instant, sleep};

use crate::certificates::ADMIN_KUBECONFIG;
use crate::config::file::Settings;
use crate::config::resolved::Resolved;
use crate::config::shared::Shared;
use crate::datastore::registration;
use crate::error::{During as _, Error, Result, retry};
use crate::objects::SERVER_LABEL;
use crate::options::{SERVER_DIR, duration, read_token};
use crate::rotation::{HandoverKey, Record};
use crate::secrets::Secrets;
use crate::server::admin_client;
use crate::state::{CLUSTER, DataDir, ServerState};
use crate::token::{Role, Token};
use crate::{membership, removed_servers, trust};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a healthy rotation takes.
const ADVICE_AFTER: Duration = Duration::from_secs(180);
/// Long enough for an election, and for the store to see that a member is back.
const REMOVAL_PATIENCE: Duration = Duration::from_secs(20);
/// For a running server to see its removal in an external store, and to stop its node agent.
const EXIT_WITHIN: Duration = Duration::from_secs(8);

/// The commands of `fairlead` that administer a cluster from one of its servers.
#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum AdminCommand {
    /// Show the encryption of a cluster's Secrets, or rotate its key.
    #[command(subcommand)]
    SecretsEncrypt(EncryptionCommand),
    /// Rotate the CAs of a cluster of servers and agents, or the key of its ServiceAccount tokens.
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Rotate the tokens with which servers and agents join.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Remove another server from the cluster, and delete its Node.
    RemoveServer {
        /// The server's name, or its member ID if it has never started.
        name: String,
        /// The server on this machine.
        #[command(flatten)]
        local: Local,
    },
}

#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum EncryptionCommand {
    /// Show the active key, and what a rotation of any kind is waiting for.
    Status(Local),
    /// Encrypt all Secrets under a new key.
    RotateKeys(Waiting),
}

#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum CertificateCommand {
    /// Move all machines to new CAs. The old ones stay trusted until --finish.
    RotateCa {
        /// Stop trusting the old CAs, and with them all client certificates that they have signed.
        #[arg(long)]
        finish: bool,
        /// Finish although nodes that are not ready still have old certificates. They need a valid token when they return.
        #[arg(long, requires = "finish")]
        force: bool,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Sign ServiceAccount tokens with a new key, and give pods new ones. Old tokens stay valid until --finish.
    RotateServiceAccountKey {
        /// End all tokens of the old key, unless some are still in use.
        #[arg(long)]
        finish: bool,
        /// Finish at once, whoever still has an old token.
        #[arg(long, requires = "finish")]
        force: bool,
        #[command(flatten)]
        waiting: Waiting,
    },
}

#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum TokenCommand {
    /// Replace the servers' token, and the agents' token if it is derived from that.
    Rotate {
        /// File with the servers' new token [default: a generated one].
        #[arg(long, value_name = "FILE")]
        new_token_file: Option<PathBuf>,
        /// File with a new, separate token for agents.
        #[arg(long, value_name = "FILE")]
        new_agent_token_file: Option<PathBuf>,
        #[command(flatten)]
        waiting: Waiting,
    },
}

#[derive(Debug, clap::Args)]
pub struct Local {
    /// Data directory of the running server [default: that of the configuration file, or of the last start].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub struct Waiting {
    #[command(flatten)]
    local: Local,
    /// How long to wait for the machines. A rotation that has begun goes on afterwards.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    timeout: Duration,
}

pub(crate) fn print(line: impl Display) {
    drop(writeln!(std::io::stdout(), "{line}"));
}

impl Local {
    fn open(&self) -> Result<DataDir> {
        let path = match Settings::data_dir(self.data_dir.clone())? {
            Some(path) => path,
            None => Resolved::load()?.server_dir().unwrap_or_else(|| SERVER_DIR.into()),
        };
        let advice = |error| Error::permanent(format_args!("{error}; run this as root on a server, or set --data-dir"));
        DataDir::unlocked(&path, Role::Server).map_err(advice)
    }
}

/// Connects anew, because the keys change under a command.
async fn read(data: &DataDir) -> Result<(Secrets, Record)> {
    let files = data.load::<ServerState>()?.zip(data.read_json::<Secrets>(CLUSTER)?);
    let (state, secrets) = files.ok_or_else(|| data.error("is not that of a server"))?;
    let record = Record::read(&Record::connect(&state, &secrets)?, &state).await?;
    Ok((secrets, record))
}

/// Fails with what a rotation is waiting for.
async fn check_settled(data: &DataDir, gives_advice: bool) -> Result<(Secrets, Record)> {
    let advice = if gives_advice { " (each must run, with this release, or be removed)" } else { "" };
    let (secrets, record) = read(data).await?;
    let servers = record.servers_behind();
    if !servers.is_empty() {
        return Err(Error::transient(format_args!("waiting for the servers {}{advice}", servers.join(", "))));
    }
    let nodes = trust::nodes_behind(&admin_client(data)?, &secrets).await?.ready;
    if !nodes.is_empty() {
        return Err(Error::transient(format_args!("waiting for the nodes {}{advice}", nodes.join(", "))));
    }
    if !record.is_cleaned() || record.generation() != secrets.generation {
        return Err(Error::transient(match secrets.has_external_store {
            true => "waiting for the next step (the servers log any obstacle)",
            false => "waiting for the server that leads the store (it logs any obstacle)",
        }));
    }
    Ok((secrets, record))
}

/// `outcome` is what a time-out means.
async fn wait(data: &DataDir, deadline: Instant, outcome: &str) -> Result<(Secrets, Record)> {
    let (mut reported, advice_from) = (String::new(), deadline.min(Instant::now() + ADVICE_AFTER));
    loop {
        let now = Instant::now();
        match check_settled(data, now >= advice_from).await.map_err(|error| error.to_string()) {
            Ok(settled) => return Ok(settled),
            Err(obstacle) if now >= deadline => {
                return Err(Error::permanent(format_args!("timed out: {obstacle}; {outcome}")));
            }
            Err(obstacle) if obstacle != reported => {
                print(&obstacle);
                reported = obstacle;
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A rotation that can begin, because earlier ones have settled.
struct Rotation {
    data: DataDir,
    secrets: Secrets,
    record: Record,
    deadline: Instant,
}

impl Rotation {
    async fn prepare(waiting: &Waiting) -> Result<Rotation> {
        let (data, deadline) = (waiting.local.open()?, Instant::now() + waiting.timeout);
        read(&data).await?;
        let (secrets, record) = wait(&data, deadline, "this command has changed nothing").await?;
        Ok(Rotation { data, secrets, record, deadline })
    }

    async fn run(&self, next: &Secrets) -> Result<()> {
        match next.token_secret == self.secrets.token_secret {
            true => self.record.propose(next).await?,
            false => self.record.propose_token(next, &HandoverKey::load_or_create(&self.data)?).await?,
        }
        print("The rotation has begun. The servers complete it, also if this command is interrupted.");
        wait(&self.data, self.deadline, "the rotation goes on, see `fairlead secrets-encrypt status`").await?;
        print(format_args!("Done. Back up {} again.", self.data.file(CLUSTER).display()));
        Ok(())
    }
}

/// Runs a command, and prints its progress.
///
/// # Errors
/// If no server runs on this machine, the cluster rejects the change, or the time is up.
pub async fn run_admin(command: &AdminCommand) -> Result<()> {
    match command {
        AdminCommand::SecretsEncrypt(EncryptionCommand::Status(local)) => status(&local.open()?).await,
        AdminCommand::SecretsEncrypt(EncryptionCommand::RotateKeys(waiting)) => {
            let rotation = Rotation::prepare(waiting).await?;
            if !rotation.secrets.encryption.is_enabled() || !rotation.record.servers_with_own_provider().is_empty() {
                return Err(Error::permanent(
                    "Secrets are not encrypted under the cluster's keys; see `fairlead secrets-encrypt status`",
                ));
            }
            rotation.run(&rotation.secrets.with_new_encryption_key()?).await
        }
        AdminCommand::Certificate(CertificateCommand::RotateCa { finish, force, waiting }) => {
            let rotation = Rotation::prepare(waiting).await?;
            if *finish { retire_cas(&rotation, *force).await } else { rotate_cas(&rotation).await }
        }
        AdminCommand::Certificate(CertificateCommand::RotateServiceAccountKey { finish, force, waiting }) => {
            let rotation = Rotation::prepare(waiting).await?;
            if *finish { account_key::finish(rotation, *force).await } else { account_key::begin(&rotation).await }
        }
        AdminCommand::Token(TokenCommand::Rotate { new_token_file, new_agent_token_file, waiting }) => {
            let chosen = |role, file: &Option<PathBuf>| {
                file.as_ref().map(|file| Token::chosen(role, &read_token(file)?)).transpose()
            };
            let (server, agent) = (chosen(Role::Server, new_token_file)?, chosen(Role::Agent, new_agent_token_file)?);
            let rotation = Rotation::prepare(waiting).await?;
            rotation.run(&rotation.secrets.with_new_tokens(server, agent)?).await?;
            print("An archive now needs the new servers' token, so keep a copy away from these machines.");
            print(
                "Each server has the current tokens in server-token and agent-token. Update the machines' configuration.",
            );
            Ok(())
        }
        AdminCommand::RemoveServer { name, local } => remove_server(&local.open()?, name).await,
    }
}

async fn rotate_cas(rotation: &Rotation) -> Result<()> {
    if rotation.secrets.ca_rotation.is_none() {
        rotation.run(&rotation.secrets.with_new_cas()?).await?;
    }
    print(format_args!(
        "The new CAs sign. Replace your copies of {ADMIN_KUBECONFIG}, and all other client certificates of the old CAs, also in \
         kubeconfigs. They stop working when you run `fairlead certificate rotate-ca --finish`.\n\
         For other files to copy again, see docs/cluster/secrets-and-keys.md#rotate-the-cas"
    ));
    Ok(())
}

async fn retire_cas(rotation: &Rotation, force: bool) -> Result<()> {
    if rotation.secrets.ca_rotation.is_none() && !rotation.secrets.history.cas.is_empty() {
        print("The last rotation is already finished.");
        return Ok(());
    }
    let away = trust::nodes_behind(&admin_client(&rotation.data)?, &rotation.secrets).await?.away;
    if !away.is_empty() && !force {
        return Err(Error::permanent(format_args!(
            "the nodes {} are not ready and have old certificates; start or delete them, or add --force",
            away.join(", ")
        )));
    }
    rotation.run(&rotation.secrets.without_old_cas()?).await
}

async fn status(data: &DataDir) -> Result<()> {
    let (secrets, record) = read(data).await?;
    let own = record.servers_with_own_provider();
    match (secrets.encryption.active_key(), record.servers_without_encryption()) {
        _ if !own.is_empty() => print(format_args!("Encryption: by your own provider on {}", own.join(", "))),
        (Some(key), _) => {
            let outdated = secrets.encryption.outdated(&record).await?.len();
            print(format_args!("Encryption: enabled\nActive key: {key}\nSecrets not under it: {outdated}"));
        }
        (None, servers) if servers.is_empty() || secrets.encryption.is_enabled() => print("Encryption: starting"),
        (None, servers) => {
            print(format_args!("Encryption: disabled; waiting for the upgrade of {}", servers.join(", ")))
        }
    }
    match check_settled(data, true).await {
        Ok((secrets, _)) if secrets.ca_rotation.is_some() => {
            print("Rotation: waiting for `fairlead certificate rotate-ca --finish`")
        }
        Ok((secrets, _)) if secrets.account_keys.step().is_some() => {
            print("Rotation: waiting for `fairlead certificate rotate-service-account-key --finish`")
        }
        Ok(_) => print("Rotation: none"),
        Err(obstacle) => print(format_args!("Rotation: {obstacle}")),
    }
    Ok(())
}

/// The member goes first: a server registers its Node only through its own apiserver, which then has no store.
async fn remove_server(data: &DataDir, name: &str) -> Result<()> {
    let ((secrets, record), admin) = (read(data).await?, admin_client(data)?);
    let (nodes, has_settings) = (Api::<Node>::new(&admin), Shared::has_any_of(&admin, name).await?);
    let id = record.servers.iter().find(|server| server.name == name).map(|server| server.id);
    let node = nodes.get(name).await.during("read the Node")?.filter(|node| node.label(SERVER_LABEL).is_some());
    if id == Some(record.own_id) {
        return Err(Error::permanent(format_args!("{name} is this server; run the command on one that stays")));
    }
    if name.is_empty() || (id.is_none() && node.is_none() && !has_settings) {
        return Err(Error::permanent(format_args!(
            "there is no server {name:?}; for an agent use `kubectl delete node`"
        )));
    }
    let address = match secrets.has_external_store {
        true => registration::address_of(&record.client, name).await?,
        false => {
            membership::list(&record.client).await?.iter().find(|it| Some(it.id) == id).and_then(membership::address)
        }
    };
    // After an interrupted removal, only the Node has it.
    let reported = node.iter().flat_map(|node| node.status().addresses()).find(|it| it.type_() == "InternalIP");
    let address = address.or_else(|| reported?.address().parse().ok());
    retry("the removal", REMOVAL_PATIENCE, async || {
        if secrets.has_external_store {
            registration::remove(&record.client, name).await?;
            sleep(EXIT_WITHIN).await;
        } else if let Some(member) = membership::list(&record.client).await?.iter().find(|member| Some(member.id) == id)
        {
            record
                .client
                .member_remove(member.id)
                .await
                .during("remove the member, which needs a majority of the others to run")?;
        }
        if let Some(address) = address {
            removed_servers::set(&admin, address, true).await?;
        }
        if node.is_none() {
            return Ok(());
        }
        found(nodes.delete(name, &DeleteOptions::default()).await).map(drop).during("delete the Node")
    })
    .await?;
    if has_settings {
        for setting in retry("the settings", REMOVAL_PATIENCE, async || Shared::withdraw(&admin, name).await).await? {
            print(format_args!("Only {name} had the setting {setting}. To keep it, give it to another server."));
        }
    }
    print(format_args!(
        "Removed {name}. That machine has its pods and the cluster's keys until you run `fairlead uninstall` there."
    ));
    Ok(())
}
