//! Real processes as the scripts of [`crate::operate`] see them.

use std::time::Duration;

use anyhow::Context as _;
use tokio::time::sleep;

use super::Ground;
use super::links::between;
use crate::cluster::process::{Member, State};
use crate::cluster::proxy::LinkState;
use crate::operate::Machines;

const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Ground {
    pub(super) fn member_at(&self, index: usize) -> &Member {
        &self.cluster.members()[index]
    }
}

#[tonic::async_trait]
impl Machines for Ground {
    fn peer_urls(&self, address: usize) -> [String; 2] {
        let url = self.member_at(address).peer_url();
        [url.clone(), url.replace("127.0.0.1", "localhost")]
    }

    /// A proxy and its links belong to one member's name.
    fn can_reuse_addresses(&self) -> bool {
        false
    }

    fn prepare_join(&self, member: usize, _: usize, initial_cluster: &str) {
        let member = self.member_at(member);
        member.set_program(self.program.clone());
        member.set_cluster(initial_cluster, "existing");
    }

    async fn start(&self, member: usize) -> anyhow::Result<()> {
        let name = self.member_at(member).name();
        if !self.was_told(name) {
            self.spawn(name)?;
        }
        Ok(())
    }

    async fn stop(&self, member: usize) -> anyhow::Result<bool> {
        let member = self.member_at(member);
        // The fault that has paused it needs it to be there until it is undone.
        while member.state() == State::Paused {
            sleep(LOOK_EVERY).await;
        }
        if member.state() == State::Stopped {
            return Ok(false);
        }
        let status = member.kill().await?;
        self.ended(member.name(), &status.to_string());
        Ok(true)
    }

    async fn wipe(&self, member: usize) -> anyhow::Result<()> {
        let member = self.member_at(member);
        // The members that joined later may have begun with a snapshot.
        self.read_log(member.name()).context("read the log before it is wiped")?;
        std::fs::remove_dir_all(member.data_dir()).context("wipe the data directory")
    }

    fn isolate(&self, fault: u64, members: &[usize]) {
        let names: Vec<String> = members.iter().map(|member| self.member_at(*member).name().to_owned()).collect();
        for (from, to) in between(self, &names) {
            self.cluster.links().impose(fault, &from, &to, LinkState::Hold);
        }
    }

    fn reconnect(&self, fault: u64, _: &[usize]) {
        self.cluster.links().lift(fault);
    }
}
