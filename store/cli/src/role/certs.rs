//! `fairlead certs`: creates, renews and lists a CA and the certificates of a store's members and clients.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::ensure;
use fairlead_pki::{DAY, Directory, Entry, MEMBER_NAME, Subject, files, unix_time};

use super::process::{complain, exit_code};

const CA_DAYS: u32 = 3650;
const LEAF_DAYS: u32 = 365;

/// The arguments of `certs`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Directory of the CA and the certificates.
    #[arg(long, global = true, default_value = ".")]
    dir: PathBuf,
    /// Days until a new or renewed certificate expires [default: 365; 3650 for the CA].
    #[arg(long, global = true, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: Option<u32>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Create a CA: ca.crt and ca.key.
    Init,
    /// Create NAME.crt and NAME.key for a member of the store, for its client port and its peers.
    Member {
        /// Name of the files.
        name: String,
        /// IP addresses and DNS names of the member, separated by commas.
        #[arg(long, required = true, value_delimiter = ',')]
        hosts: Vec<String>,
    },
    /// Create NAME.crt and NAME.key for a client.
    Client {
        /// Name of the files.
        name: String,
        /// Common name, which is the client's user name [default: NAME].
        #[arg(long)]
        user: Option<String>,
        /// Organization, which is the user's group in Kubernetes.
        #[arg(long)]
        group: Option<String>,
    },
    /// Replace certificates by ones with a new expiry date. Their keys stay the same.
    Renew {
        /// Certificates to renew; `ca` is the CA [default: all but the CA].
        names: Vec<String>,
        /// New IP addresses and DNS names of one member, separated by commas.
        #[arg(long, value_delimiter = ',')]
        hosts: Vec<String>,
    },
    /// List the certificates with their expiry dates. Exits with status 1 if one has expired.
    List,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    exit_code(perform(args))
}

fn perform(args: &Args) -> anyhow::Result<u8> {
    if matches!(args.command, Command::Init) {
        files::create_directory(&args.dir)?;
    }
    let directory = Directory::open(&args.dir)?;
    let lifetime = |name: &str| DAY * args.days.unwrap_or(if name == "ca" { CA_DAYS } else { LEAF_DAYS });
    let results = match &args.command {
        Command::Init => vec![directory.create_authority("fairlead-ca", lifetime("ca"))],
        Command::Member { name, hosts } => {
            vec![directory.issue(name, &Subject::peer(MEMBER_NAME, hosts), lifetime(name))]
        }
        Command::Client { name, user, group } => {
            let subject = Subject::client(user.as_ref().unwrap_or(name), group.as_deref()).as_no_member();
            vec![directory.issue(name, &subject, lifetime(name))]
        }
        Command::Renew { names, hosts } => {
            ensure!(hosts.is_empty() || names.len() == 1, "--hosts needs the name of exactly one certificate");
            let renew = |name: &String| directory.renew(name, hosts, lifetime(name));
            if names.is_empty() {
                let leaves = directory.list()?.into_iter().filter(|it| !it.as_ref().is_ok_and(|it| it.name == "ca"));
                leaves.map(|entry| renew(&entry?.name)).collect()
            } else {
                // The CA goes first, because nothing that it signs outlives it.
                let (ca, leaves): (Vec<_>, Vec<_>) = names.iter().partition(|name| *name == "ca");
                ca.into_iter().chain(leaves).map(renew).collect()
            }
        }
        Command::List => directory.list()?,
    };
    ensure!(!results.is_empty(), "there are no such certificates in {}; set --dir", args.dir.display());
    for result in &results {
        match result {
            Ok(entry) => writeln!(std::io::stdout(), "{}", describe(entry))?,
            Err(error) => complain(error),
        }
    }
    Ok(u8::from(!results.iter().all(|result| result.as_ref().is_ok_and(|entry| entry.expires > unix_time()))))
}

fn describe(entry: &Entry) -> String {
    let date = jiff::Timestamp::from_second(entry.expires).unwrap_or(jiff::Timestamp::MAX).strftime("%F");
    let verb = if entry.expires > unix_time() { "expires" } else { "EXPIRED" };
    let (file, hosts) = (format!("{}.crt", entry.name), entry.hosts.join(","));
    format!("{file:<16} {verb} {date}  CN={}  {}", entry.subject.escape_debug(), hosts.escape_debug())
        .trim_end()
        .to_owned()
}
