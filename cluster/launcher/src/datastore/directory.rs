//! Ties the directory of `fairlead dev` or `fairlead components` to its store.

use std::path::Path;
use std::time::Duration;

use fairlead_pki::files;
use serde::{Deserialize, Serialize};

use super::Datastore;
use super::claim::Content;
use crate::Error;
use crate::error::Result;
use crate::secrets::random;
use crate::state::{DataDir, STATE, STORE};
use crate::token::Role;

const FILE: &str = "datastore.json";
/// How long a command waits for a store that does not respond.
const PATIENCE: Duration = Duration::from_secs(30);

/// The command whose directory it is.
#[derive(Clone, Copy)]
pub(crate) enum Owner {
    Dev,
    Components,
}

impl Owner {
    fn command(self) -> &'static str {
        match self {
            Owner::Dev => "dev",
            Owner::Components => "components",
        }
    }
}

/// The content of [`FILE`]. It is written before the store is claimed, and again afterwards.
#[derive(Serialize, Deserialize)]
struct Binding {
    claim: String,
    is_claimed: bool,
}

/// A locked directory whose cluster is in an external store.
#[derive(Debug)]
pub struct Attachment {
    _locked: DataDir,
    datastore: Datastore,
    claim: String,
}

fn open_existing(directory: &Path) -> Result<Option<DataDir>> {
    let is_absent = directory.try_exists().is_ok_and(|exists| !exists);
    (!is_absent).then(|| DataDir::unlocked(directory, Role::Server)).transpose()
}

/// Fails if the directory is that of `fairlead dev` or `fairlead components`.
pub(crate) fn check_unbound(data: &DataDir) -> Result<()> {
    let Some(Binding { claim, .. }) = data.read_json(FILE)? else { return Ok(()) };
    Err(data.error(format_args!("belongs to `fairlead {}`", claim.split(' ').next().unwrap_or_default())))
}

fn read_binding(data: &DataDir, owner: Owner) -> Result<Option<Binding>> {
    let binding = data.read_json::<Binding>(FILE)?;
    let command = binding.as_ref().and_then(|binding| binding.claim.split(' ').next());
    if let Some(other) = command.filter(|command| *command != owner.command()) {
        return Err(data.error(format_args!("belongs to `fairlead {other}`")));
    }
    if data.has(STATE)? {
        return Err(data.error("belongs to `fairlead server` or `fairlead agent`"));
    }
    Ok(binding)
}

impl Datastore {
    /// Fails unless the directory, which need not exist, and the store are both new or belong together. Changes neither.
    pub(crate) async fn check_directory(&self, directory: &Path, owner: Owner) -> Result<()> {
        let binding = match open_existing(directory)? {
            Some(data) if data.has(STORE)? => return Err(data.made_for_embedded_store()),
            Some(data) => read_binding(&data, owner)?,
            None => None,
        };
        match (binding, self.inspect(PATIENCE).await?) {
            (None | Some(Binding { is_claimed: false, .. }), Content::Empty) => Ok(()),
            (None, content) => Err(self.occupied(&content)),
            (Some(binding), content) => self.verify(&content, &binding.claim),
        }
    }

    /// Claims the store for a locked directory that has passed [`Self::check_directory`], and returns the claim.
    pub(crate) async fn bind(&self, data: &DataDir, owner: Owner) -> Result<String> {
        let claim = match read_binding(data, owner)? {
            Some(Binding { claim, is_claimed: true }) => return Ok(claim),
            Some(Binding { claim, .. }) => claim,
            None => format!("{} {}", owner.command(), hex::encode(random::<16>()?)),
        };
        data.write_json(FILE, &Binding { claim: claim.clone(), is_claimed: false })?;
        let content = self.claim(&claim, &[], PATIENCE).await?;
        self.verify(&content, &claim).map_err(|_| self.occupied(&content))?;
        data.write_json(FILE, &Binding { claim: claim.clone(), is_claimed: true }).map(|()| claim)
    }
}

impl Attachment {
    /// Creates and locks the directory of `fairlead dev`, and claims the store if both are new.
    ///
    /// # Errors
    /// If the store cannot be used for 30 seconds, or it and the directory do not belong together. Neither is then changed.
    pub async fn open(datastore: &Datastore, directory: &Path) -> Result<Attachment> {
        datastore.check_directory(directory, Owner::Dev).await?;
        files::create_directory(directory)?;
        let data = DataDir::unlocked(directory, Role::Server)?;
        data.lock()?;
        let claim = datastore.bind(&data, Owner::Dev).await?;
        Ok(Attachment { _locked: data, datastore: datastore.clone(), claim })
    }

    /// For a start of `fairlead dev` with its embedded store.
    ///
    /// # Errors
    /// If the directory was made for an external store, or by another command.
    pub fn check_absent(directory: &Path) -> Result<()> {
        let Some(data) = open_existing(directory)? else { return Ok(()) };
        read_binding(&data, Owner::Dev)?.map_or(Ok(()), |_| Err(data.made_for_external_store("an external store")))
    }

    /// Resolves if the store has been emptied or replaced.
    pub async fn lost(&self) -> Error {
        self.datastore.watch_claim(&self.claim, async |_| Ok(())).await
    }
}
