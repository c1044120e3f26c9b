//! A leader-elected program with a cache, for `fairlead chaos run program` to judge.
//!
//! Its replicas elect a leader, which writes the key `state`, and each caches the keys under `data/`. Without arguments it is
//! correct. `--mistake NAME` replaces one part by its version in `mistakes.rs`, which the suite must find.

mod mistakes;
mod report;

use std::convert::Infallible;
use std::process::ExitCode;
use std::time::Duration;

use fairlead_etcd_client::{BoxError, Client, Options, Term, kv, pb};
use tokio::time::{sleep, timeout};

use report::Report;

const USAGE: &str = "usage: subject [--mistake unfenced-write|unchecked-campaign|watch-from-now|relist-keeps-deleted]";
const TTL: Duration = Duration::from_secs(2);
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// The result of a part that returns only when it fails.
type Stopped = Result<Infallible, BoxError>;

struct Replica {
    client: Client,
    election: String,
    state: String,
    data: String,
    report: Report,
}

impl Replica {
    fn from_environment() -> Result<Replica, BoxError> {
        let variable = |name: &str| std::env::var(name).map_err(|error| format!("{name}: {error}"));
        let prefix = variable("CHAOS_PREFIX")?;
        Ok(Replica {
            client: Client::connect(variable("CHAOS_ENDPOINTS")?.split(','), Options::default())?,
            election: format!("{prefix}election"),
            state: format!("{prefix}state"),
            data: format!("{prefix}data/"),
            report: Report::open(&variable("CHAOS_REPORT")?)?,
        })
    }

    async fn campaign(&self) -> Result<Term, BoxError> {
        Ok(self.client.campaign(self.election.clone(), std::process::id().to_string(), TTL).await?)
    }

    /// The leader's write.
    fn new_state(&self, token: i64) -> pb::PutRequest {
        kv::put(self.state.clone(), format!("{token}:{}", std::process::id()))
    }
}

async fn lead(replica: &Replica) -> Stopped {
    loop {
        let term = replica.campaign().await?;
        tokio::select! {
            deposed = term.lost() => eprintln!("deposed: {deposed}"),
            stopped = write(replica, &term) => return stopped,
        }
    }
}

async fn write(replica: &Replica, term: &Term) -> Stopped {
    loop {
        match term.put(replica.new_state(term.token())).await {
            Ok(_) => replica.report.act(&replica.election, term.token())?,
            Err(error) => eprintln!("cannot write the state: {error}"),
        }
        sleep(WRITE_INTERVAL).await;
    }
}

async fn cache(replica: &Replica) -> Stopped {
    let cache = replica.client.cache(replica.data.clone());
    let mut changes = cache.changes();
    loop {
        timeout(REPORT_INTERVAL, changes.next()).await.ok().transpose()?;
        let snapshot = cache.snapshot().await?;
        replica.report.cache(snapshot.revision(), snapshot.iter())?;
    }
}

async fn run() -> Stopped {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mistake = match arguments.as_slice() {
        [] => None,
        [flag, name] if flag == "--mistake" => Some(name.as_str()),
        [flag] => Some(flag.strip_prefix("--mistake=").ok_or(USAGE)?),
        _ => return Err(USAGE.into()),
    };
    let replica = &Replica::from_environment()?;
    let (never, _) = match mistake {
        None => tokio::try_join!(lead(replica), cache(replica))?,
        Some("unfenced-write") => tokio::try_join!(mistakes::unfenced_write(replica), cache(replica))?,
        Some("unchecked-campaign") => tokio::try_join!(mistakes::unchecked_campaign(replica), cache(replica))?,
        Some("watch-from-now") => tokio::try_join!(lead(replica), mistakes::watch_from_now(replica))?,
        Some("relist-keeps-deleted") => tokio::try_join!(lead(replica), mistakes::relist_keeps_deleted(replica))?,
        Some(_) => return Err(USAGE.into()),
    };
    Ok(never)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = run().await;
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    eprintln!("subject: {error}{}", causes.map(|cause| format!(": {cause}")).collect::<String>());
    ExitCode::FAILURE
}
