//! Real processes as the scripts of incidents see them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::disk_full::disks;
use super::ground::EXIT_WITHIN;
use super::tracer::Tracer;
use super::{Ground, Sickness};
use crate::cluster::process::State;
use crate::cluster::proxy::{Flow, LinkState};
use crate::history::MemberStep;
use crate::operate::hosts::{Hosts, copy_directory, if_found, list_files, swap_directory, write_file};
use crate::page::Page;
use crate::run::output;

/// The client's connection preface, with an empty SETTINGS frame (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const HANDSHAKE_WITHIN: Duration = Duration::from_millis(500);
/// Ten minutes, longer than any script.
const HANG: &str = "delay_enter=600000000";
/// The threads that flush memtables and compact tables.
const ENGINE_THREADS: &str = "rocksdb:";
/// More than the 64 MiB of unsynced entries, the 64 MiB of proposals in flight, and the 48 MiB of memtables.
const BALLAST_MIB: u64 = 72;
/// A disk counts as full with less free space than one segment of the log.
const FULL_BELOW_KIB: u64 = 8 << 10;

impl Ground {
    fn name_at(&self, member: usize) -> &str {
        self.member_at(member).name()
    }
}

#[tonic::async_trait]
impl Hosts for Ground {
    async fn election_timeout(&self) -> Result<Duration> {
        self.election_ms().into_iter().max().map(Duration::from_millis).context("there is no member")
    }

    async fn metrics(&self, member: usize) -> Result<Page> {
        Page::of(&self.member_at(member).client_url()).await
    }

    async fn completes_handshake(&self, member: usize) -> Option<bool> {
        let url = self.member_at(member).client_url();
        let handshake = async {
            let mut stream = TcpStream::connect(url.trim_start_matches("http://")).await?;
            stream.write_all(PREFACE).await?;
            stream.read_u8().await
        };
        Some(matches!(timeout(HANDSHAKE_WITHIN, handshake).await, Ok(Ok(_))))
    }

    async fn take_down(&self, member: usize, gracefully: bool) -> Result<()> {
        let (process, name) = (self.member_at(member), self.name_at(member));
        let is_intact = !self.was_told(name);
        self.tell(name);
        if gracefully && process.state() != State::Stopped {
            self.ended(name, &process.terminate(EXIT_WITHIN).await?.status.to_string());
        }
        self.kill(name).await?;
        if is_intact {
            self.read_log(name).with_context(|| format!("cannot read the log of {name}"))?;
        }
        Ok(())
    }

    async fn try_start(&self, member: usize) -> Result<()> {
        Ok(self.spawn(self.name_at(member))?)
    }

    async fn until_exit(&self, member: usize) -> Result<()> {
        let status = self.member_at(member).gone(Duration::MAX).await?;
        // Neither a success nor a crash by a signal is a refusal.
        let expected = status.code().is_some_and(|code| code != 0);
        self.recorder.member(member as u64 + 1, MemberStep::Ended { expected, status: status.to_string() });
        Ok(())
    }

    async fn bring_up(&self, member: usize) -> Result<()> {
        self.spawn(self.name_at(member))?;
        self.expect_running(self.name_at(member));
        Ok(())
    }

    async fn files(&self, member: usize) -> Result<Vec<PathBuf>> {
        list_files(self.member_at(member).data_dir()).context("cannot list the data directory")
    }

    async fn read(&self, member: usize, file: &Path) -> Result<Option<Vec<u8>>> {
        let path = self.member_at(member).data_dir().join(file);
        if_found(fs::read(&path)).with_context(|| format!("cannot read {}", path.display()))
    }

    async fn write(&self, member: usize, file: &Path, content: Option<Vec<u8>>) -> Result<()> {
        let path = self.member_at(member).data_dir().join(file);
        write_file(&path, content).with_context(|| format!("cannot replace {}", path.display()))
    }

    async fn copy_data(&self, member: usize) -> Result<()> {
        let data_dir = self.member_at(member).data_dir().to_owned();
        fairlead_task::spawn_blocking(move || copy_directory(&data_dir)).await?.context("cannot copy the data")
    }

    async fn swap_data(&self, member: usize) -> Result<()> {
        swap_directory(self.member_at(member).data_dir()).context("cannot exchange the data with its copy")
    }

    async fn promote_standby(&self, member: usize) -> Result<String> {
        let mut command = Command::new(self.program.program());
        command.args(["member", "promote-standby", "--old-site-is-stopped", "--data-dir"]);
        command.arg(self.member_at(member).data_dir());
        Ok(String::from_utf8(output(command, "member promote-standby").await.map_err(anyhow::Error::msg)?)?)
    }

    fn block_dialling(&self, fault: u64, from: usize, to: usize) {
        let (links, from, to) = (self.cluster.links(), self.name_at(from), self.name_at(to));
        links.valve(from, to).close_flow(fault, Flow::Requests);
        links.valve(to, from).close_flow(fault, Flow::Responses);
    }

    fn held(&self, from: usize, to: usize) -> u64 {
        self.cluster.links().valve(self.name_at(from), self.name_at(to)).held(Flow::Requests)
    }

    fn throttle(&self, fault: u64, from: usize, to: usize, bytes_per_second: u32) {
        self.cluster.links().impose(fault, self.name_at(from), self.name_at(to), LinkState::Rate(bytes_per_second));
    }

    async fn delay_syncs(&self, member: usize, delay: Duration) -> Result<()> {
        let tracer = Tracer::attach(self, self.name_at(member), &format!("delay_enter={}", delay.as_micros())).await?;
        self.tracers.lock().await.push(tracer);
        Ok(())
    }

    async fn lift(&self, fault: u64) -> Result<()> {
        self.cluster.links().lift(fault);
        let tracers = std::mem::take(&mut *self.tracers.lock().await);
        for tracer in tracers {
            tracer.detach(self).await?;
        }
        Ok(())
    }

    fn ballast(&self) -> (u64, usize) {
        (BALLAST_MIB, 1 << 20)
    }

    async fn sicken(&self, member: usize, sickness: Sickness) -> Result<()> {
        let name = self.name_at(member);
        let (threads, inject) = match sickness {
            Sickness::Down => return self.take_down(member, false).await,
            Sickness::FullDisk => return self.keep_full(member),
            Sickness::HungDisk => ("", HANG),
            Sickness::StalledApply => (ENGINE_THREADS, HANG),
            Sickness::FailingDisk => {
                self.tell(name);
                ("", "error=EIO")
            }
        };
        let tracer = Tracer::attach_to_threads(self, name, threads, inject).await?;
        self.tracers.lock().await.push(tracer);
        Ok(())
    }

    fn keep_full(&self, member: usize) -> Result<()> {
        disks(self, "disk full")?.exhaust(self.name_at(member)).context("cannot fill the disk")
    }

    async fn is_sick(&self, member: usize, sickness: Sickness) -> Result<bool> {
        let name = self.name_at(member);
        Ok(match sickness {
            Sickness::Down => self.member_at(member).state() == State::Stopped,
            Sickness::FullDisk => disks(self, "disk full")?.free_kib(name)? < FULL_BELOW_KIB,
            _ => self.tracers.lock().await.iter().any(|tracer| tracer.saw_sync_of(name)),
        })
    }

    async fn cure(&self, member: usize, sickness: Sickness) -> Result<()> {
        let name = self.name_at(member);
        match (sickness, self.member_at(member).exit_status()) {
            (Sickness::FullDisk, _) => disks(self, "disk full")?.free(name)?,
            (Sickness::FailingDisk, Some(status)) => self.ended(name, &status.to_string()),
            (Sickness::FailingDisk, None) => self.kill(name).await?,
            _ => {}
        }
        if sickness.stays_up() { Ok(()) } else { self.bring_up(member).await }
    }
}
