//! `fairlead snapshot`: what `etcdutl snapshot` does, for etcd's files and ours. Only `save`, `drill` and `undelete` need a member.
//!
//! Source of flags and output: etcd `etcdutl/etcdutl/{snapshot_command,printer*}.go`.

mod changes;
mod deletions;
mod drill;
mod ends;
mod extract;
mod hold;
mod list;
mod output;
mod restore;

mod save;
mod source;
mod status;
mod undelete;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use fairlead_store::archive::{Keys, unpack_backup};

pub(crate) use ends::Ends;
pub(crate) use output::{Column, Form, print};
pub(crate) use restore::known_revision;

pub(crate) use source::Scratch;

/// Saves, verifies or restores a snapshot.
#[derive(Debug, clap::Args)]
pub struct Snapshot {
    /// The output format of `status`; `ls`, `changes`, `extract` and `drill` have simple and json.
    #[arg(short, long, global = true, value_enum, default_value_t = Form::Simple)]
    write_out: Form,
    /// The file with the secret key of an encrypted archive [env: ETCD_ARCHIVE_KEY_FILE].
    #[arg(long, global = true, value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Saves a snapshot of a running member to a file or a bucket, and verifies it.
    Save(Box<save::Save>),
    /// Verifies a snapshot file and prints its hash, revision, key count and size; or verifies an archive.
    Status(status::Status),
    /// Creates the data directory of a new cluster's member from a snapshot or an archive.
    Restore(Box<restore::Restore>),
    /// Lists the revisions and times that can be restored.
    #[command(alias = "list")]
    Ls(list::List),
    /// Lists the changes of keys with their times and revisions, to find the point to restore.
    Changes(changes::Changes),
    /// Copies deleted keys from an archive or a snapshot back into a running store, and keeps newer writes.
    Undelete(Box<undelete::Undelete>),
    /// Writes one point of an archive or a snapshot as a new snapshot file.
    Extract(extract::Extract),
    /// Restores a running cluster's present revision from its archive into a temporary directory, and compares the hashes.
    Drill(Box<drill::Drill>),
    /// Stops the deletion of an archive's expired files, or lets it go on.
    Hold(hold::Hold),
}

impl Command {
    pub(crate) fn execute(&self, form: Form, key_file: Option<&Path>, out: &mut impl Write) -> anyhow::Result<()> {
        super::store::allocator::configure();
        #[cfg(feature = "failpoints")]
        fairlead_store::base::planted::from_environment()?;
        let keys = || keys(key_file);
        match self {
            Command::Save(flags) => save::run(flags, out),
            Command::Status(flags) => status::run(flags, form, &keys()?, out),
            Command::Restore(flags) => restore::run(flags, &keys()?, out),
            Command::Ls(flags) => list::run(flags, form, &keys()?, out),
            Command::Changes(flags) => changes::run(flags, form, &keys()?, out),
            Command::Undelete(flags) => undelete::run(flags, &keys()?, out),
            Command::Extract(flags) => extract::run(flags, form, &keys()?, out),
            Command::Drill(flags) => drill::run(flags, form, &keys()?, out),
            Command::Hold(flags) => hold::run(flags, out),
        }
    }
}

fn keys(file: Option<&Path>) -> std::io::Result<Keys> {
    let variable = std::env::var_os("ETCD_ARCHIVE_KEY_FILE").filter(|it| !it.is_empty()).map(PathBuf::from);
    file.or(variable.as_deref()).map_or_else(|| Ok(Keys::default()), Keys::read)
}

/// A temporary plain copy of a backup from an archive; `None` for any other path.
pub(crate) fn unpack(path: &Path) -> std::io::Result<Option<tempfile::TempPath>> {
    unpack_backup(path, &path.to_string_lossy(), &keys(None)?, &mut || Ok(std::env::temp_dir()))
}

/// The data is restored by now, so a failure is only a warning.
pub(crate) fn note_earlier_timelines(data_dir: &Path, names: &[String]) {
    if let Err(error) = fairlead_store::archive::note_earlier_timelines(data_dir, names) {
        eprintln!("warning: without --archive-key-file, the next timeline will not be encrypted: {error}");
    }
}

impl Snapshot {
    pub(crate) fn execute(&self, mut out: &mut dyn Write) -> anyhow::Result<()> {
        self.command.execute(self.write_out, self.key_file.as_deref(), &mut out)
    }
}

/// Runs the role.
pub(crate) fn run(snapshot: &Snapshot) -> ExitCode {
    exit_code(snapshot.execute(&mut std::io::stdout().lock()))
}

/// Prints the error, if there is one.
pub(crate) fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Writes one of etcdutl's log messages, which scripts look for, to standard error.
pub(crate) fn log(message: &str, fields: &serde_json::Value) {
    writeln!(std::io::stderr(), "{message}\t{fields}").ok();
}

/// Writes a line to standard error. A closed one does not interrupt the work.
pub(crate) fn report_progress(step: &str, percent: u64) {
    writeln!(std::io::stderr(), "{step}: {percent}%").ok();
}
