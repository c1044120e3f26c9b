//! A table that `nft flush ruleset` leaves alone, for rules whose absence would open something.
//!
//! The kernel lets only its creator's socket change a table with the flag `owner`, and deletes it with that socket. So an `nft`
//! process holds it, and its rules are fixed. Since it ends with the caller, no other release or setting finds it in its way.

use std::convert::Infallible;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::netlink::Socket;
use crate::{Name, Ruleset, inventory, script};

const INTERVAL: Duration = Duration::from_millis(250);
/// For `nft` to create the table. It fails while an earlier process has it, and before Linux 5.12.
const CREATED_WITHIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// A table that is wanted while another table has a certain chain, and stays as it is while that table is missing.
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
    /// Whether it is wanted if the other table is missing from the start.
    pub is_wanted_at_first: bool,
}

/// Whether the `inet` family has this table.
pub fn exists(table: &str) -> bool {
    Socket::open().is_ok_and(|socket| inventory::has_table(&socket, table))
}

impl Guard {
    /// Keeps the table for as long as it is wanted and this future lives.
    pub async fn run(&self) -> Infallible {
        let Ok(socket) = Socket::open() else {
            loop {
                sleep(RETRY_MAX).await;
            }
        };
        let (mut holder, mut is_wanted) = (None, self.is_wanted_at_first);
        let (mut retry_at, mut delay) = (Instant::now(), CREATED_WITHIN);
        loop {
            is_wanted = inventory::has_chain(&socket, self.follows, &self.chain).unwrap_or(is_wanted);
            if !is_wanted {
                holder = None;
            } else if holder.is_some() && inventory::has_table(&socket, self.name) {
                (retry_at, delay) = (Instant::now(), CREATED_WITHIN);
            } else if Instant::now() >= retry_at {
                if delay > CREATED_WITHIN {
                    tracing::warn!(
                        table = self.name,
                        "cannot create a table that survives a flush; it needs Linux 5.12"
                    );
                }
                // An earlier process's table would pass for ours, and then vanish.
                if !inventory::has_table(&socket, self.name) {
                    holder = self.hold().await.ok();
                    (retry_at, delay) = (Instant::now() + delay, RETRY_MAX.min(delay * 2));
                }
            }
            sleep(INTERVAL).await;
        }
    }

    /// The process ends with its input, so also if this one is killed.
    async fn hold(&self) -> io::Result<Child> {
        let mut commands = format!("add table inet {} {{ flags owner; }}\n", self.name);
        script::delta(&mut commands, self.name, self.rules.iter().map(|(id, body)| (id, None, Some(body))));
        let mut nft = Command::new("nft");
        // It would save its history in the home directory.
        nft.arg("--interactive").env("HOME", "/nonexistent").kill_on_drop(true);
        let mut child = nft.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        // One line is one transaction.
        let line = commands.trim_end().replace('\n', "; ") + "\n";
        child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(line.as_bytes()).await?;
        Ok(child)
    }
}
