//! Restores a backup in place of a stopped member's data.
//!
//! The new member is built inside the old one's directories, so links, mount points and owners stay as they are. Nothing moves
//! before it is complete. After an interruption a start finds the old member, finds the new one, or is refused.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::set_aside::{move_entries, unix_millis};
use super::{Stopped, failed};
use crate::base::config::Config;
use crate::offline::restore::{self, Options};
use crate::state::data_dir::{self, identity, is_present, log_dir};
use crate::state::snapshot_file::Summary;

impl Stopped {
    /// Restores `backup` as the member that `config` describes, in this member's directories. Also returns the directories that
    /// now hold the old files.
    ///
    /// # Errors
    /// Those of a restore; if a directory is another member's; or if it has had the token of `config`, so that a repeated call
    /// undoes no later write.
    pub fn replace(self, backup: &Path, config: &Config, options: Options) -> io::Result<(Summary, Vec<PathBuf>)> {
        self.require_replaceable().map_err(|error| io::Error::other(format!("nothing was changed: {error}")))?;
        data_dir::make(&self.data_dir).map_err(failed)?;
        self.require_same_member(config)?;
        self.require_new_token(&config.initial_cluster_token)?;
        let now = unix_millis();
        let (staged, suffix) = (self.workplace().join(format!("member.new-{now}")), format!("old-{now}"));
        let inner_log = self.log_within_member().map(|path| staged.join("member").join(path));
        let wal_dir = self.wal_dir.as_deref().filter(|_| inner_log.is_none());
        let staged_log = wal_dir.map(|it| it.join(format!("log.new-{now}")));
        let had_wal_dir = wal_dir.is_some_and(is_present);
        let config = Config { data_dir: staged.clone(), wal_dir: inner_log.or(staged_log.clone()), ..config.clone() };
        let summary = restore::restore(backup, &config, restore::engine(), options).map_err(failed)?;

        self.note_revision_max();
        let mut moved = Vec::new();
        if let Some((wal_dir, staged_log)) = wal_dir.zip(staged_log.as_deref()) {
            self.give_to_owner(if had_wal_dir { staged_log } else { wal_dir })?;
            moved.extend(self.set_log_aside(&suffix)?);
            // OWNER goes first, so that the old member never takes the new log for its own.
            move_entries(staged_log, wal_dir, &log_dir::is_owner_file)?;
            move_entries(staged_log, wal_dir, &|_| true)?;
            fs::remove_dir(staged_log)?;
        }
        moved.extend(self.install(&staged.join("member"), &suffix)?);
        data_dir::guard_against_etcd(&self.data_dir);
        fs::remove_dir_all(staged)?;
        Ok((summary, moved))
    }

    /// The path from `member` to a `--wal-dir` in it.
    fn log_within_member(&self) -> Option<PathBuf> {
        let resolve = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
        let (log, member) = (resolve(self.wal_dir.as_deref()?)?, resolve(&self.data_dir.join("member"))?);
        log.strip_prefix(member).ok().map(Path::to_owned)
    }

    /// Compares names, because an earlier restore may have changed the ids.
    fn require_same_member(&self, config: &Config) -> io::Result<()> {
        let refused = |path: &Path, name: &str, flag: &str| {
            Err(io::Error::other(format!(
                "nothing was changed: {} belongs to member {name:?}, not to {:?}; correct --name or {flag}, or move those files away",
                path.display(),
                config.name
            )))
        };
        if let Some(own) = self.position().filter(|own| own.name != config.name)
            && config.initial_cluster.members().any(|(name, _)| name == own.name)
        {
            return refused(&self.data_dir, &own.name, "--data-dir");
        }
        let Some(log) = &self.wal_dir else { return Ok(()) };
        let is_own = |name: &str| name == config.name || self.report.identity.iter().any(|own| own.name == name);
        match log_dir::owner(log).map_err(|problem| io::Error::other(problem.to_string()))? {
            Some(owner) if !is_own(&owner.name) => refused(log, &owner.name, "--wal-dir"),
            _ => Ok(()),
        }
    }

    /// Looks at the member, and at those that were set aside.
    fn require_new_token(&self, token: &str) -> io::Result<()> {
        let others = fs::read_dir(self.workplace())?.map(|entry| entry.map(|entry| entry.path()));
        for member in std::iter::once(Ok(self.data_dir.join("member"))).chain(others) {
            let member = member?;
            if matches!(identity::read(&member, &member), Ok(Some(stored)) if stored.identity.token == token) {
                return Err(io::Error::other(format!(
                    "nothing was changed: {} already has the token {token:?}, so this command may have run before. \
                     To replace the data anyway, restore every member with a new --initial-cluster-token. \
                     If the others serve already, use `member repair --force --endpoints` on this one",
                    member.display()
                )));
            }
        }
        Ok(())
    }
}
