//! The binary under the name `etcdutl`: its `snapshot`, `hashkv`, `defrag` and `version` command lines.

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use fairlead_store::offline::migration;
use fairlead_store::offline::recovery::Stopped;
use fairlead_store::state::mvcc::Hashed;

use super::snapshot::{self, Column, Form};

/// Works on snapshots, and on the data directories of stopped members.
#[derive(Debug, Parser)]
#[command(name = "etcdutl", args_override_self = true, max_term_width = crate::help::WIDTH)]
struct Args {
    /// The output format.
    #[arg(short, long, global = true, value_enum, default_value_t = Form::Simple)]
    write_out: Form,
    /// No effect: a file that a running member has locked is reported at once.
    #[arg(long = "timeout", global = true, value_name = "DURATION")]
    _lock_timeout: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Verifies and restores snapshots.
    #[command(subcommand)]
    Snapshot(Box<snapshot::Command>),
    /// Prints the HashKV of a snapshot, of an etcd database, or of a stopped member.
    Hashkv {
        /// The file, or the member's data directory. A file, or a member whose log needs a replay, is copied to TMPDIR.
        file: PathBuf,
        /// The highest revision to hash; 0 is the newest.
        #[arg(long, default_value_t = 0)]
        rev: i64,
        /// The member's --wal-dir, if it has one.
        #[arg(long)]
        wal_dir: Option<PathBuf>,
    },
    /// Defragments the data directory of a stopped member.
    Defrag {
        /// The data directory.
        #[arg(long)]
        data_dir: PathBuf,
    },
    /// Prints the version of etcd that this binary stands in for.
    Version,
}

/// Runs the command line `args`, which lacks the program's name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    match Args::try_parse_from(std::iter::once("etcdutl".into()).chain(args)) {
        Ok(args) => snapshot::exit_code(execute(&args, &mut std::io::stdout().lock())),
        Err(error) => {
            let failed = error.print().is_err() || error.use_stderr();
            // As etcdutl does, and unlike our other commands, it exits with 1 after a usage error.
            ExitCode::from(u8::from(failed))
        }
    }
}

fn hash_kv(path: &Path, wal_dir: Option<&Path>, revision: i64) -> std::io::Result<Hashed> {
    // After a crash, only the log has the last writes.
    let replayed = match migration::data_dir_of(path) {
        Some(data_dir) => Stopped::open(data_dir, wal_dir)?.hash_kv_after_replay(revision)?,
        None => None,
    };
    replayed.map_or_else(|| migration::hash_kv(path, revision, Some(snapshot::report_progress)), Ok)
}

fn execute(args: &Args, out: &mut impl Write) -> Result<()> {
    match &args.command {
        Command::Snapshot(command) => command.execute(args.write_out, None, out),
        Command::Hashkv { file, rev, wal_dir } => {
            let unpacked = snapshot::unpack(file)?;
            let hashed = hash_kv(unpacked.as_deref().unwrap_or(file), wal_dir.as_deref(), *rev);
            let hashed = hashed.with_context(|| format!("cannot hash {}", file.display()))?;
            let columns = [
                Column::new("HASH", "Hash", "hash", hashed.hash),
                Column::new("HASH REVISION", "Hash revision", "hashRevision", hashed.hash_revision),
                Column::new("COMPACT REVISION", "Compact revision", "compactRevision", hashed.compact_revision),
            ];
            Ok(snapshot::print(&columns, args.write_out, out)?)
        }
        Command::Defrag { data_dir } => {
            migration::defragment(data_dir, Some(snapshot::report_progress))
                .with_context(|| format!("cannot defragment {}", data_dir.display()))?;
            snapshot::log("finished defragmenting directory", &serde_json::json!({"path": data_dir.to_string_lossy()}));
            Ok(())
        }
        Command::Version => {
            let version = fairlead_store::base::config::ETCD_VERSION;
            let api = version.rsplit_once('.').map_or(version, |(api, _)| api);
            Ok(writeln!(out, "etcdutl version: {version}\nAPI version: {api}")?)
        }
    }
}
