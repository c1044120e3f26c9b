//! Whom: a program whose members are started on loopback for the run, members that run already, or an apiserver's program.
//!
//! Members reach each other directly, without the harness's fault proxies, and keep their data in a temporary folder that goes
//! with them. What is measured of them comes from `/proc` and from their own metrics.

use std::ffi::OsString;
use std::path::Path;

use fairlead_chaos_tests::cluster::process::{Cluster, Config, Member};
use fairlead_chaos_tests::page::Page;
use fairlead_chaos_tests::run::target::Candidate;
use fairlead_chaos_tests::traffic::cpu;
use fairlead_proto::etcd::etcdserverpb::StatusRequest;
use fairlead_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::Error;
use crate::connect::channel;
use crate::kube::{self, Serving};
use crate::meter::Meter;

/// Counts the syncs of the log, in etcd's metrics and in ours.
const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds";

/// A target by its description.
#[derive(Clone, Debug)]
pub enum Target {
    /// A program, whose members are started when they are needed.
    Program(Candidate),
    /// Members that run already.
    Running {
        /// The user's name for it.
        name: String,
        /// Their client URLs.
        endpoints: Vec<String>,
        /// Their processes, for CPU and memory; empty where that is not known.
        pids: Vec<u32>,
    },
    /// An apiserver, which is started before a store of its own.
    Apiserver(kube::Program),
}

impl Target {
    /// Reads `fairlead`, `etcd`, `etcd-3.5.1` (fetched into `cache`), `NAME=PATH` or `NAME=URL,URL@PID,PID`; or, for an apiserver,
    /// `kube` or `kube=PATH`, and `@STORE` behind it.
    ///
    /// # Errors
    /// When it is none of these, or the program is not there.
    pub fn find(text: &str, cache: &Path) -> Result<Target, Error> {
        match text.split_once('=') {
            Some((name, at)) if at.starts_with("http://") => running(text, name, at),
            _ => match kube::Program::find(text, cache)? {
                Some(program) => Ok(Target::Apiserver(program)),
                None => Ok(Target::Program(Candidate::find(text, cache)?)),
            },
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        match self {
            Target::Program(candidate) => &candidate.name,
            Target::Running { name, .. } => name,
            Target::Apiserver(program) => &program.name,
        }
    }

    /// Its version, as far as it is known.
    pub fn version(&self) -> &str {
        match self {
            Target::Program(candidate) => &candidate.version,
            Target::Running { .. } => "running already",
            Target::Apiserver(program) => &program.version,
        }
    }

    /// Starts `members` behind `wrapper`, or takes those that run.
    pub(crate) async fn start(&self, members: usize, wrapper: Vec<OsString>) -> Result<Running, Error> {
        match self {
            Target::Program(candidate) => {
                let config = Config::new(candidate.program.clone());
                let cluster = Cluster::start(Config { members, wrapper, direct_peers: true, ..config }).await?;
                Ok(Running::of(cluster))
            }
            Target::Running { endpoints, pids, .. } => {
                Ok(Running { endpoints: endpoints.clone(), members: Members::Theirs(pids.clone()), meter: None })
            }
            Target::Apiserver(program) => {
                let serving = Serving::start(program, members).await?;
                Ok(Running {
                    endpoints: vec![serving.url()],
                    members: Members::Apiserver(Box::new(serving)),
                    meter: None,
                })
            }
        }
    }

    /// Whether members can be started at will.
    pub(crate) fn is_program(&self) -> bool {
        !matches!(self, Target::Running { .. })
    }

    /// Whether it is an apiserver, and no store.
    pub(crate) fn is_apiserver(&self) -> bool {
        matches!(self, Target::Apiserver(_))
    }
}

fn running(text: &str, name: &str, at: &str) -> Result<Target, Error> {
    let wrong = |what| Error::Target { text: text.to_owned(), what };
    let (urls, pids) = at.split_once('@').unwrap_or((at, ""));
    let endpoints: Vec<String> = urls.split(',').map(str::to_owned).collect();
    if name.is_empty() {
        return Err(wrong("it has no name"));
    }
    if !endpoints.iter().all(|url| url.strip_prefix("http://").is_some_and(|host| !host.is_empty())) {
        return Err(wrong("an endpoint is not http://HOST:PORT"));
    }
    let pids = pids.split(',').filter(|pid| !pid.is_empty()).map(str::parse);
    let pids = pids.collect::<Result<_, _>>().map_err(|_| wrong("a PID is not a number"))?;
    Ok(Target::Running { name: name.to_owned(), endpoints, pids })
}

enum Members {
    Ours(Box<Cluster>),
    Theirs(Vec<u32>),
    /// Its store's members are there for it alone.
    Apiserver(Box<Serving>),
}

/// Members that serve.
pub(crate) struct Running {
    /// Their client URLs; the leader's first once they are [`arrange`](Running::arrange)d.
    pub(crate) endpoints: Vec<String>,
    members: Members,
    /// Set while the members' work is to be counted.
    pub(crate) meter: Option<Meter>,
}

impl Running {
    /// The members of a cluster that was started for the run.
    pub(crate) fn of(cluster: Cluster) -> Running {
        Running { endpoints: cluster.client_urls(), members: Members::Ours(Box::new(cluster)), meter: None }
    }

    /// Puts the leader's URL first: a lone client asks the same member of every target.
    pub(crate) async fn arrange(&mut self) -> Result<(), Error> {
        if matches!(self.members, Members::Apiserver(_)) {
            return Ok(());
        }
        for at in 0..self.endpoints.len() {
            let status = MaintenanceClient::new(channel(&self.endpoints[at]).await?).status(StatusRequest {}).await;
            let status = status.map_err(Error::request("query the leader"))?.into_inner();
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                self.endpoints.swap(0, at);
                return Ok(());
            }
        }
        Err(Error::Unable("no member reports itself as leader".to_owned()))
    }

    /// A client URL of a member that does not lead, once they are arranged.
    pub(crate) fn follower(&self) -> Result<&String, Error> {
        let follower = self.endpoints.last().filter(|_| self.endpoints.len() > 1);
        follower.ok_or_else(|| Error::Unable("a single member has no follower".to_owned()))
    }

    /// The other members, for measuring them while `member` is stopped.
    pub(crate) fn without(&self, member: &Member) -> Running {
        let endpoints = self.endpoints.iter().filter(|url| **url != member.client_url()).cloned().collect();
        let pids = self.pids().into_iter().filter(|pid| Some(*pid) != member.pid()).collect();
        Running { endpoints, members: Members::Theirs(pids), meter: None }
    }

    /// Their processes now.
    pub(crate) fn pids(&self) -> Vec<u32> {
        match &self.members {
            Members::Ours(cluster) => cluster.members().iter().filter_map(|member| member.pid()).collect(),
            Members::Theirs(pids) => pids.clone(),
            Members::Apiserver(serving) => serving.pid().into_iter().collect(),
        }
    }

    /// The processes of members that were started for the run, in the order of the endpoints.
    pub(crate) fn pids_in_order(&self) -> Result<Vec<u32>, Error> {
        let members = self.cluster()?.members();
        let pid = |url: &String| members.iter().find(|member| member.client_url() == *url)?.pid();
        Ok(self.endpoints.iter().filter_map(pid).collect())
    }

    /// The cluster, where it has been started for the run.
    pub(crate) fn cluster(&self) -> Result<&Cluster, Error> {
        match &self.members {
            Members::Ours(cluster) => Ok(cluster),
            Members::Theirs(_) => {
                Err(Error::Unable("the workload cannot restart members that the benchmark did not start".to_owned()))
            }
            Members::Apiserver(_) => Err(Error::Unable("the workload cannot restart an apiserver's store".to_owned())),
        }
    }

    /// The apiserver, where it is one.
    pub(crate) fn apiserver(&self) -> Result<&Serving, Error> {
        match &self.members {
            Members::Apiserver(serving) => Ok(serving),
            _ => Err(Error::Unable("the target is not an apiserver".to_owned())),
        }
    }

    /// CPU seconds of all members so far; `None` where their processes are not known.
    pub(crate) fn cpu_seconds(&self) -> Result<Option<f64>, Error> {
        let sum: std::io::Result<f64> = self.pids().into_iter().map(cpu::seconds).sum();
        Ok(Some(sum.map_err(Error::files("the CPU time of a member"))?).filter(|_| !self.pids().is_empty()))
    }

    /// Resident memory of all members.
    pub(crate) fn resident_bytes(&self) -> Result<u64, Error> {
        let sum: std::io::Result<u64> = self.pids().into_iter().map(|pid| cpu::status_bytes(pid, "VmRSS")).sum();
        sum.map_err(Error::files("the memory of a member"))
    }

    /// Bytes all members have written so far.
    pub(crate) fn written_bytes(&self) -> Result<u64, Error> {
        let sum: std::io::Result<u64> = self.pids().into_iter().map(cpu::written_bytes).sum();
        sum.map_err(Error::files("the bytes written by a member"))
    }

    /// Syncs of all members' logs so far; `None` where a member shows no such metric, and for an apiserver, which has no log.
    pub(crate) async fn syncs(&self) -> Option<f64> {
        if matches!(self.members, Members::Apiserver(_)) {
            return None;
        }
        let mut sum = 0.0;
        for url in &self.endpoints {
            let page = Page::of(url).await.ok()?;
            page.kind(SYNCS)?;
            sum += page.sum(SYNCS);
        }
        Some(sum)
    }

    /// Ends members that were started for the run.
    pub(crate) async fn end(self) -> Result<(), Error> {
        match self.members {
            Members::Ours(cluster) => Ok(cluster.shutdown().await?),
            Members::Theirs(_) => Ok(()),
            Members::Apiserver(serving) => serving.end().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_members_are_told_by_urls_and_pids() {
        let found = Target::find("x=http://a:1,http://b:2@10,11", Path::new("none")).unwrap();
        let Target::Running { name, endpoints, pids } = found else { panic!("{found:?}") };
        assert_eq!((name.as_str(), pids), ("x", vec![10, 11]));
        assert_eq!(endpoints, ["http://a:1", "http://b:2"]);
    }

    #[test]
    fn what_is_no_target_is_refused() {
        for wrong in ["x=http://", "=http://a:1", "x=http://a:1,b:2", "x=http://a:1@ten", "nobody", "x=no/such/program"]
        {
            Target::find(wrong, Path::new("none")).expect_err(wrong);
        }
    }
}
