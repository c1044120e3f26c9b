//! A table that `nft flush ruleset` leaves alone, for rules whose absence would open something.
//!
//! The kernel lets only its creator's socket change a table with the flag `owner`, and deletes it with that socket. So an `nft`
//! process holds it, and its rules are fixed. Since it ends with the caller, no other release or setting finds it in its way.
//!
//! For rules that change, it fails closed. Their table flips two bits of each packet's mark after all other chains, and flips them
//! back in the last one. In between, the guard drops the packets in which both are clear. No other rule or route sees that mark.

use std::convert::Infallible;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::netlink::Socket;
use crate::{Error, Item, Name, Ruleset, Text, inventory, script, text};

const INTERVAL: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Two bits, so that a program that uses one of them does not lose its packets.
const CHECKED: u32 = 0x1100_0000;
const PRIORITY: i32 = i32::MAX - 1;

/// A table that is wanted unless another table exists without a certain chain. While that table is missing, it stays as it is.
#[derive(Debug)]
pub struct Guard {
    /// Its name in the `inet` family.
    pub name: &'static str,
    /// Its content.
    pub rules: Ruleset,
    /// The other table.
    pub follows: &'static str,
    /// The chain.
    pub chain: Name,
}

/// Whether the `inet` family has this table.
///
/// # Errors
/// If the kernel cannot be queried.
pub fn exists(table: &str) -> io::Result<bool> {
    inventory::has_table(&Socket::open()?, table)
}

fn late_chain(name: &'static str, hook: &'static str, priority: i32, rules: Vec<Text>) -> Item {
    let declaration = text!("type filter hook ", hook, " priority ", priority);
    Item::base_chain(&Name::new(text!(name, "-", hook)), declaration, rules)
}

/// The process that owns a guard's table. It ends with its input, so also if this one is killed.
struct Holder {
    _process: Child,
    messages: Lines<BufReader<ChildStderr>>,
}

impl Holder {
    async fn start(guard: &Guard) -> io::Result<Holder> {
        let mut commands = format!("add table inet {} {{ flags owner; }}\n", guard.name);
        script::delta(&mut commands, guard.name, guard.rules.iter().map(|(id, body)| (id, None, Some(body))));
        let mut nft = Command::new("nft");
        // It would save its history in the home directory.
        nft.arg("--interactive").env("HOME", "/nonexistent").kill_on_drop(true);
        let mut process = nft.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        // One line is one transaction.
        let line = commands.trim_end().replace('\n', "; ") + "\n";
        process.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(line.as_bytes()).await?;
        let messages = BufReader::new(process.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?).lines();
        Ok(Holder { _process: process, messages })
    }

    /// Waits until the table has been rejected, or the process has exited.
    async fn failure(&mut self) -> String {
        while let Ok(Some(line)) = self.messages.next_line().await {
            if let Some((_, cause)) = line.split_once("Error: ") {
                return format!("{cause}; it needs Linux 5.12 and nft 0.9.9");
            }
        }
        "nft has exited".to_owned()
    }
}

impl Guard {
    /// The chains by which the other table shows that it has checked `packets` at `hook`.
    ///
    /// Each base chain costs every packet some time, so the first of them can hold the `checks`, unless those read the packet's mark.
    pub fn marks(hook: &'static str, packets: &Text, checks: Vec<Text>) -> [Item; 2] {
        let flip = text!(packets, " meta mark set meta mark ^ ", CHECKED);
        let first = [flip.clone()].into_iter().chain(checks).collect();
        [late_chain("mark", hook, PRIORITY - 1, first), late_chain("unmark", hook, PRIORITY + 1, vec![flip])]
    }

    /// The guard's chains that drop each of `packets` at `hook`, unless [`Guard::marks`] have seen it.
    pub fn drop_unmarked(hook: &'static str, packets: impl IntoIterator<Item = Text>) -> [Item; 2] {
        let unmarked = Name::new(text!("unmarked-", hook));
        [
            late_chain("guard", hook, PRIORITY, vec![text!("meta mark & ", CHECKED, " == 0 goto ", unmarked)]),
            Item::chain(&unmarked, packets.into_iter().map(|packets| text!(packets, " drop")).collect()),
        ]
    }

    /// Keeps the table for as long as it is wanted and this future lives. `report` gets the current problem, if there is one.
    pub async fn run(&self, report: impl Fn(Option<String>)) -> Infallible {
        self.run_with(Socket::open, report).await
    }

    pub(crate) async fn run_with(
        &self,
        open: impl Fn() -> io::Result<Socket>,
        report: impl Fn(Option<String>),
    ) -> Infallible {
        let (mut socket, mut holder, mut is_wanted) = (None, None, true);
        let (mut failure, mut reported) = (None, None);
        let (mut retry_at, mut delay) = (Instant::now(), INTERVAL);
        loop {
            // One socket for all polls, because closing one waits for a transaction in progress.
            let state = socket.take().map_or_else(&open, Ok).and_then(|current| {
                is_wanted = inventory::has_chain(&current, self.follows, &self.chain)?.unwrap_or(is_wanted);
                let exists = inventory::has_table(&current, self.name)?;
                socket = Some(current);
                Ok(exists)
            });
            let exists = matches!(state, Ok(true));
            if !is_wanted || exists && holder.is_some() {
                (failure, delay) = (None, INTERVAL);
            }
            holder.take_if(|_| !is_wanted);
            let mut failed = None;
            // If the table exists without a holder, it is an earlier process's, and about to vanish.
            if is_wanted && holder.is_none() && !exists && Instant::now() >= retry_at {
                match Holder::start(self).await {
                    Ok(started) => holder = Some(started),
                    Err(error) => failed = Some(Error::Start(error).to_string()),
                }
            }
            let unread = state.err().map(|error| format!("cannot read the tables of nftables: {error}"));
            let problem = failure.clone().or(unread);
            if problem != reported {
                reported.clone_from(&problem);
                report(problem);
            }
            match &mut holder {
                Some(holder) => failed = timeout(INTERVAL, holder.failure()).await.ok(),
                None => sleep(INTERVAL).await,
            }
            if let Some(cause) = failed {
                let name = self.name;
                failure = Some(format!("cannot hold the table {name}, which protects pods after a flush: {cause}"));
                (holder, retry_at, delay) = (None, Instant::now() + delay, RETRY_MAX.min(delay * 2));
            }
        }
    }
}
