//! `fairlead snapshot undelete SOURCE --prefix …`: copies the keys of an earlier point that a running store lacks back into it.
//!
//! Each key is written by a transaction of its own, which fails if the key has changed since it was read. So no client's write is
//! replaced without `--overwrite`, and an interrupted run can be repeated.
//! Does not: delete keys, grant leases, or know which keys were deleted on purpose.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use fairlead_etcd_client::mvccpb::KeyValue;
use fairlead_etcd_client::{Client, Error, Txn, compare, kv, pb};
use fairlead_store::archive::Keys;
use futures::future::join_all;

use super::changes::printable;
use super::source::{self, PointFlags, Scratch, Source};
use super::{Form, save};
use crate::role::member::etcdctl::Flags;
use crate::role::process::runtime;

/// The keys in flight. Even with values of 1.5 MiB, they stay below the 64 MiB of writes that a member queues.
const KEYS_TOGETHER_MAX: u16 = 32;

const HAS_OTHER_VALUE: &str = "it has another value now";
const LEASE_HAS_ENDED: &str = "its lease has ended";

#[derive(Debug, clap::Args)]
pub(crate) struct Undelete {
    /// An archive or a snapshot: a path or an s3:// URL.
    source: PathBuf,
    /// Only keys that begin with this.
    #[arg(long)]
    prefix: OsString,
    #[command(flatten)]
    point: PointFlags,
    /// Also replace the keys that have another value now.
    #[arg(long)]
    overwrite: bool,
    /// Print what would be restored, and write nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Flags,
}

enum Outcome {
    Restored,
    /// The store has the key with the same value.
    Equal,
    /// With the reason.
    Left(&'static str),
}

pub(super) fn run(flags: &Undelete, keys: &Keys, out: &mut impl Write) -> Result<()> {
    let connection = flags.connection.connection()?.context("set --endpoints or ETCDCTL_ENDPOINTS")?;
    let runtime = runtime("snapshot")?;
    // A wrong endpoint is reported before the source is read, which may take long.
    let url = runtime.block_on(save::choose(&connection))?;
    let client = runtime.block_on(async { connection.client(&[url]) })?;

    let mut scratch = Scratch::new(None);
    let source = Source::open(&flags.source, keys, &mut scratch)?;
    let directory = scratch.path()?.to_owned();
    let file = directory.join("point.db");
    let extracted = source.extract(&flags.point, false, keys, &directory, &mut File::create_new(&file)?);
    let revision = extracted.map_err(|error| scratch.explain(error))?.revision;

    let verb = if flags.dry_run { "would restore" } else { "restored" };
    let (mut restored, mut equal, mut left) = (0_u64, 0_u64, 0_u64);
    let mut visit = |page: Vec<KeyValue>| -> io::Result<()> {
        let outcomes = runtime.block_on(join_all(page.iter().map(|old| put_back(&client, old, flags))));
        let mut result = Ok(());
        for (old, outcome) in page.iter().zip(outcomes) {
            let key = printable(&old.key, Form::Simple);
            match outcome {
                Ok(Outcome::Restored) => {
                    restored += 1;
                    writeln!(out, "{verb} {key}")?;
                }
                Ok(Outcome::Equal) => equal += 1,
                Ok(Outcome::Left(reason)) => {
                    left += 1;
                    writeln!(out, "left {key}: {reason}")?;
                }
                Err(error) => {
                    let error = anyhow::Error::from(error);
                    result = result.and(Err(io::Error::other(format!("cannot restore {key}: {error:#}"))));
                }
            }
        }
        result
    };
    let pb::RangeRequest { key, range_end, .. } = kv::prefix(flags.prefix.as_encoded_bytes().to_vec());
    let backup = source::backup(&file, None, false, &directory)?;
    backup
        .keys((key, range_end), KEYS_TOGETHER_MAX, &directory, &mut visit)
        .map_err(|error| scratch.explain(error.into()))
        .context("stopped before the last key; it is safe to run the command again")?;
    let all = restored + equal + left;
    ensure!(all > 0, "revision {revision} has no key with this prefix; choose a point before the deletion");
    Ok(writeln!(
        out,
        "keys with this prefix at revision {revision}: {all} ({verb} {restored}, unchanged {equal}, left {left})"
    )?)
}

async fn put_back(client: &Client, old: &KeyValue, flags: &Undelete) -> Result<Outcome, Error> {
    let present = client.range(kv::key(old.key.clone())).await?.kvs.pop();
    match &present {
        Some(present) if present.value == old.value => return Ok(Outcome::Equal),
        Some(_) if !flags.overwrite => return Ok(Outcome::Left(HAS_OTHER_VALUE)),
        _ => {}
    }
    // Without its lease, the key of a lock or of a leader would stay for ever.
    if old.lease != 0 && client.lease_time_to_live(old.lease, false).await?.ttl < 0 {
        return Ok(Outcome::Left(LEASE_HAS_ENDED));
    }
    if flags.dry_run {
        return Ok(Outcome::Restored);
    }
    match client.txn(put_if_unchanged(old, present.map_or(0, |it| it.mod_revision))).await {
        Ok(response) if response.succeeded => Ok(Outcome::Restored),
        Ok(_) => Ok(Outcome::Left("a client has just written it")),
        Err(error) if error.message().contains("lease not found") => Ok(Outcome::Left(LEASE_HAS_ENDED)),
        Err(error) if error.message().contains("request is too large") => {
            Ok(Outcome::Left("it exceeds the members' --max-request-bytes"))
        }
        Err(error) => Err(error),
    }
}

/// A `mod_revision` of 0 requires that the key is absent.
fn put_if_unchanged(old: &KeyValue, mod_revision: i64) -> pb::TxnRequest {
    let put = pb::PutRequest { lease: old.lease, ..kv::put(old.key.clone(), old.value.clone()) };
    Txn::new().when(compare::mod_revision(old.key.clone()).equals(mod_revision)).then(put).build()
}
