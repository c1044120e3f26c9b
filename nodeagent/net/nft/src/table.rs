//! One table of the `inet` family, kept equal to a [`Ruleset`].

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::process::Stdio;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use tokio::time::Instant;

use crate::fingerprints::Fingerprints;
use crate::netlink::Socket;
use crate::ruleset::{Body, Id};
use crate::{Item, Ruleset, inventory, script};

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(300);
const PRESENCE_INTERVAL: Duration = Duration::from_millis(100);
/// Reading all of a table delays its next commit, so the next reading waits a second for every so many items.
const ITEMS_PER_SECOND: usize = 2_000;
/// nft quotes the failed command, which can have thousands of elements.
const MESSAGE_CHARACTERS_MAX: usize = 500;

/// A failed transaction.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// `nft` could not be started.
    #[error("cannot run nft (it is in the package nftables): {0}")]
    Start(io::Error),
    /// `nft` or the kernel rejected the transaction.
    #[error("nft rejected the transaction: {0}")]
    Rejected(String),
    /// `nft` was killed because it took too long.
    #[error("nft did not finish within {} s", TRANSACTION_TIMEOUT.as_secs())]
    Timeout,
}

/// What [`Table::commit`] sent to the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commit {
    /// Nothing had changed.
    Nothing,
    /// The changes since the last commit.
    Delta,
    /// The whole table.
    Full,
}

/// A table and its desired content. Dropping it leaves the kernel as it is.
#[derive(Debug)]
pub struct Table {
    name: &'static str,
    desired: Ruleset,
    /// The kernel's state of the items that were touched since the last commit. `None` if the kernel's state is unknown.
    journal: Option<BTreeMap<Id, Option<Body>>>,
    /// The kernel's generation at the last successful check of the outline.
    verified: Option<u32>,
    fingerprints: Fingerprints,
    /// The kernel's generation at the last reading of all items, and when the next may follow.
    read: Option<(u32, Instant)>,
}

impl Table {
    /// A table with no desired content. The kernel is not touched before the first commit, which replaces what is there.
    pub fn new(name: &'static str) -> Table {
        Table {
            name,
            desired: Ruleset::default(),
            journal: None,
            verified: None,
            fingerprints: Fingerprints::default(),
            read: None,
        }
    }

    /// The desired content.
    pub fn ruleset(&self) -> &Ruleset {
        &self.desired
    }

    fn touch(&mut self, id: &Id) {
        if let Some(journal) = self.journal.as_mut().filter(|journal| !journal.contains_key(id)) {
            journal.insert(id.clone(), self.desired.get(id).cloned());
        }
    }

    /// See [`Ruleset::add`].
    pub fn add(&mut self, item: Item) {
        self.touch(&item.id);
        self.desired.add(item);
    }

    /// See [`Ruleset::remove`].
    pub fn remove(&mut self, item: &Item) {
        self.touch(&item.id);
        self.desired.remove(item);
    }

    /// Replaces the desired content. The next commit still sends only the difference.
    pub fn replace(&mut self, ruleset: Ruleset) {
        let old = std::mem::replace(&mut self.desired, ruleset);
        let Some(journal) = &mut self.journal else { return };
        for (id, _) in old.iter().chain(self.desired.iter()).filter(|(id, _)| old.get(id) != self.desired.get(id)) {
            journal.entry(id.clone()).or_insert_with(|| old.get(id).cloned());
        }
    }

    /// Makes the next commit send the whole table.
    pub fn invalidate(&mut self) {
        self.journal = None;
    }

    /// Makes the kernel's table equal to the desired content, atomically. A rejected delta is followed by a full sync.
    ///
    /// # Errors
    /// If the full sync fails. The kernel then has its previous rules, and the next commit is a full sync, as it is after
    /// this future was dropped.
    #[fairlead_task::compiled_once]
    pub async fn commit(&mut self) -> Result<Commit, Error> {
        let (table, desired) = (self.name, &self.desired);
        let commit = 'commit: {
            if let Some(journal) = self.journal.take() {
                let mut delta = String::new();
                script::delta(&mut delta, table, journal.iter().map(|(id, old)| (id, old.as_ref(), desired.get(id))));
                if delta.is_empty() {
                    break 'commit Commit::Nothing;
                }
                match run(&delta).await {
                    Ok(()) => {
                        let changed = journal.into_iter().filter(|(id, old)| old.as_ref() != desired.get(id));
                        changed.for_each(|(id, _)| self.fingerprints.note(id, desired));
                        break 'commit Commit::Delta;
                    }
                    Err(error) => tracing::warn!(table, %error, "cannot update an nftables table; rewriting it"),
                }
            }
            (self.fingerprints, self.read) = (Fingerprints::default(), None);
            if let Ok(Ok(Some(existing))) = fairlead_task::spawn_blocking(move || inventory::read(table)).await {
                match run(&script::full(table, desired, Some(&existing))).await {
                    Ok(()) => break 'commit Commit::Full,
                    Err(error) => tracing::warn!(table, %error, "cannot reuse an nftables table; recreating it"),
                }
            }
            run(&script::full(table, desired, None)).await?;
            Commit::Full
        };
        self.journal = Some(BTreeMap::new());
        Ok(commit)
    }

    /// Checks that no other program has changed the table. If one has, returns false and makes the next commit a full sync.
    ///
    /// A flush is noticed at once. In a large table, a single changed element or rule is noticed a second later for every 2,000 items.
    /// Call it right after a commit: with uncommitted changes it checks nothing.
    #[fairlead_task::compiled_once]
    pub async fn verify(&mut self) -> bool {
        if self.journal.as_ref().is_some_and(BTreeMap::is_empty) {
            match self.is_intact().await {
                Ok(true) => {}
                Ok(false) => {
                    tracing::warn!(table = self.name, "another program changed an nftables table; rewriting it");
                    self.invalidate();
                }
                Err(error) => tracing::warn!(table = self.name, %error, "cannot verify an nftables table"),
            }
        }
        self.journal.is_some()
    }

    async fn is_intact(&mut self) -> io::Result<bool> {
        let generation = inventory::generation()?;
        if self.verified != Some(generation) && !self.has_outline().await? {
            return Ok(false);
        }
        self.verified = Some(generation);
        if self.read.is_some_and(|(read, next)| read == generation || Instant::now() < next) {
            return Ok(true);
        }
        // A dump can skip an item while the kernel resizes a set, or another table changes.
        let is_intact = self.has_items().await? || self.has_items().await?;
        let pause = Duration::from_secs((self.desired.iter().count() / ITEMS_PER_SECOND) as u64);
        self.read = Some((generation, Instant::now() + pause));
        Ok(is_intact)
    }

    async fn has_items(&mut self) -> io::Result<bool> {
        let (table, sets) = (self.name, Vec::from_iter(self.desired.static_sets().cloned()));
        let reading = fairlead_task::spawn_blocking(move || inventory::fingerprints(table, &sets)).await??;
        Ok(self.fingerprints.accept(reading, &self.desired))
    }

    /// Whether the table has its chains, each with the right number of rules, and none of its sets was flushed.
    async fn has_outline(&self) -> io::Result<bool> {
        let (table, mut chains) = (self.name, BTreeMap::new());
        for (id, body) in self.desired.iter().take_while(|(id, _)| !matches!(id, Id::Element(..))) {
            if let (Id::Chain(name), Body::Chain { rules, .. }) = (id, body) {
                chains.insert(name.clone(), rules.len());
            }
        }
        let filled =
            Vec::from_iter(self.desired.static_sets().map(|set| (set.clone(), self.desired.has_elements(set))));
        let check = move || -> io::Result<bool> {
            let Some(found) = inventory::read(table)?.filter(|found| found.chains == chains) else { return Ok(false) };
            for (set, is_filled) in &filled {
                if !found.sets.contains_key(set) || inventory::has_elements(table, set)? != *is_filled {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        fairlead_task::spawn_blocking(check).await?
    }

    /// Returns within 0.1 s of the table's deletion, as by `nft flush ruleset`. It never returns after a failed commit.
    pub async fn deleted(&self) {
        // One socket for all polls: closing one waits for a transaction in progress.
        let (Some(_), Ok(socket)) = (&self.journal, Socket::open()) else { return std::future::pending().await };
        loop {
            tokio::time::sleep(PRESENCE_INTERVAL).await;
            if matches!(inventory::has_table(&socket, self.name), Ok(false)) {
                return;
            }
        }
    }
}

/// Deletes a table of the `inet` family, if it exists.
///
/// # Errors
/// If `nft` cannot be run or fails.
pub async fn delete_table(name: &'static str) -> Result<(), Error> {
    run(&format!("add table inet {name}\ndelete table inet {name}\n")).await
}

/// Runs one transaction. The script is complete before nft starts: from a pipe, nft would commit the part that it had read
/// when this process was killed.
async fn run(script: &str) -> Result<(), Error> {
    let start = || {
        let mut file = File::from(memfd_create("nft", MemfdFlags::CLOEXEC)?);
        file.write_all(script.as_bytes())?;
        file.rewind()?;
        let mut command = tokio::process::Command::new("nft");
        command.args(["-f", "-"]).stdin(file).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn()
    };
    let output = tokio::time::timeout(TRANSACTION_TIMEOUT, start().map_err(Error::Start)?.wait_with_output()).await;
    let output = output.map_err(|_| Error::Timeout)?.map_err(Error::Start)?;
    if output.status.success() {
        return Ok(());
    }
    let message: String = String::from_utf8_lossy(&output.stderr).chars().take(MESSAGE_CHARACTERS_MAX).collect();
    let lines: Vec<&str> = message.lines().take(2).collect();
    Err(Error::Rejected(format!("{} ({})", lines.join(": "), output.status)))
}
