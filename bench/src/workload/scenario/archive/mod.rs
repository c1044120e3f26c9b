//! The continuous archive, in a directory on the members' disk: what it costs puts, and what a restore from it needs.

pub(super) mod puts;
pub(super) mod restore;

use std::path::PathBuf;
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{Cluster, Config};
use fairlead_chaos_tests::page::Page;
use fairlead_proto::etcd::etcdserverpb as pb;
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::client;
use crate::Error;
use crate::sample::{Figure, Sample};
use crate::target::Running;

const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Members that archive.
struct Archiving {
    running: Running,
    program: PathBuf,
    archive: PathBuf,
}

/// The output of `snapshot ls`.
#[derive(Debug, Deserialize)]
struct Listing {
    ranges: Vec<Restorable>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Restorable {
    last_revision: i64,
    backups: Vec<String>,
}

impl Archiving {
    /// Starts members and waits for their first backup, so that every write goes into a segment.
    async fn start(config: Config, flags: &[&str]) -> Result<Archiving, Error> {
        let program = config.target.program().to_owned();
        let cluster = Cluster::prepare(config).await?;
        let archive = cluster.dir().join("archive");
        let flag = format!("--archive-to={}", archive.display());
        cluster.members().iter().try_for_each(|member| member.spawn_with(&[&[flag.as_str()], flags].concat()))?;
        for member in cluster.members() {
            member.ready().await?;
        }
        let mut archiving = Archiving { running: Running::of(cluster), program, archive };
        archiving.running.arrange().await?;
        archiving.catch_up().await?;
        Ok(archiving)
    }

    async fn revision(&self) -> Result<i64, Error> {
        let request = pb::RangeRequest { key: "bench/none".into(), ..Default::default() };
        let response = client(&self.running).await?.range(request).await;
        Ok(response.map_err(Error::request("read the revision"))?.into_inner().header.unwrap_or_default().revision)
    }

    /// The newest revision that a member reports as restorable.
    async fn archived(&self) -> Result<i64, Error> {
        let mut newest = 0;
        for url in &self.running.endpoints {
            let page = Page::of(url).await.map_err(|error| Error::Unable(format!("metrics of {url}: {error:#}")))?;
            newest = newest.max(page.sum("fairlead_archive_restorable_revision") as i64);
        }
        Ok(newest)
    }

    /// Waits until the present revision is archived, and returns it.
    async fn catch_up(&self) -> Result<i64, Error> {
        let (revision, until) = (self.revision().await?, Instant::now() + CATCH_UP_WITHIN);
        while self.archived().await? < revision {
            if Instant::now() > until {
                return Err(Error::Unable(format!("revision {revision} was not archived within {CATCH_UP_WITHIN:?}")));
            }
            sleep(LOOK_EVERY).await;
        }
        Ok(revision)
    }

    /// Requires the files to hold every write: the first backup, and segments without a gap up to the present.
    async fn verify(&self) -> Result<(), Error> {
        let revision = self.catch_up().await?;
        let output = self.snapshot("ls").args(["-w", "json"]).output().await;
        let output = output.map_err(Error::files("the output of snapshot ls"))?;
        let failed =
            |error| Error::Unable(format!("snapshot ls: {error}: {}", String::from_utf8_lossy(&output.stderr)));
        match &serde_json::from_slice::<Listing>(&output.stdout).map_err(failed)?.ranges[..] {
            [range] if range.backups.len() == 1 && range.last_revision >= revision => Ok(()),
            ranges => {
                Err(Error::Unable(format!("the archive is not continuous up to revision {revision}: {ranges:?}")))
            }
        }
    }

    fn snapshot(&self, subcommand: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(["snapshot", subcommand]).arg(&self.archive).kill_on_drop(true);
        command
    }
}

/// The ratio of a figure of two samples. It is invalid if either is.
fn ratio(figure: Figure, of: &Sample, to: &Sample) -> Sample {
    let ratio = of.figures.get(&figure).zip(to.figures.get(&figure)).map(|(of, to)| of / to);
    let invalid = of.invalid.as_ref().or(to.invalid.as_ref()).cloned();
    Sample { operations: 1, invalid, ..Sample::default() }.with_some(Figure::Rate, ratio)
}
