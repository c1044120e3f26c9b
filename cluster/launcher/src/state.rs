//! The data directory, and `state.json` in it: this machine's identity, and how far its join has come.

use std::fs::{File, TryLockError};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use fairlead_files::PRIVATE;
use fairlead_pki::files;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::certificates::{BOOTSTRAP_KUBECONFIG, NODE_KUBECONFIG};
use crate::config::shared;
use crate::datastore::Datastore;
use crate::error::{During as _, Error, Result};
use crate::host::{STORE_PORT, https};
use crate::secrets::random;
use crate::token::{Role, Token};

pub(crate) const STATE: &str = "state.json";
/// The file of a server's [`crate::secrets::Secrets`].
pub(crate) const CLUSTER: &str = "cluster.json";
pub(crate) const STORE: &str = "store";
pub(crate) const STORE_IDENTITY: &str = "store/member/IDENTITY";
/// Not a field of `state.json`, from which an older release would drop it.
const AGENT_ID: &str = "agent-id";
const FORMAT: u32 = 1;
/// The field of a JSON file that covers its other fields. Older releases neither write nor read it.
const CHECKSUM: &str = "checksum";

fn checksum(mut content: Value) -> String {
    content.sort_all_objects();
    hex::encode(&ring::digest::digest(&ring::digest::SHA256, content.to_string().as_bytes()).as_ref()[..8])
}

/// Saves the content of a file that is about to be replaced, under the first free name `FILE.old-N`, and returns that.
pub(crate) fn keep_aside(path: &Path, content: &str, mode: u32) -> Result<PathBuf> {
    let mut names = (1..u32::MAX).map(|number| path.with_added_extension(format!("old-{number}")));
    let aside = names.find(|name| !name.exists()).unwrap_or_default();
    files::create(&aside, content, mode)?;
    Ok(aside)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServerState {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
    pub(crate) stage: Stage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Stage {
    /// The first server, before its store has served.
    Founding,
    /// Added to the store as a learner, and not known to be promoted.
    Joining(Learner),
    /// A voting member, whose data must exist.
    Member,
    /// No member, because the operator runs the store. Older releases reject this stage.
    External(External),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct External {
    /// Random; it takes the place of a member's ID.
    pub(crate) id: u64,
    /// The first server, before it knows that it has claimed the store.
    pub(crate) is_founding: bool,
    /// The flags of the last start, for the commands that run beside the server.
    pub(crate) datastore: Datastore,
}

impl ServerState {
    pub(crate) fn external(&self) -> Option<&External> {
        if let Stage::External(external) = &self.stage { Some(external) } else { None }
    }

    /// The store that this server's apiserver uses, external or embedded.
    pub(crate) fn datastore(&self, data: &DataDir) -> Datastore {
        self.external().map(|external| external.datastore.clone()).unwrap_or_else(|| Datastore {
            endpoints: vec![https(self.address, STORE_PORT)],
            ca: Some(data.file("pki/store-ca.crt")),
            identity: Some((data.file("pki/store-client.crt"), data.file("pki/store-client.key"))),
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Learner {
    pub(crate) id: u64,
    pub(crate) initial_cluster: String,
    /// The addresses of the other servers.
    pub(crate) servers: Vec<IpAddr>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AgentState {
    pub(crate) name: String,
    /// The trusted CAs: two during a rotation.
    pub(crate) ca: String,
    /// The CAs that were trusted before. The token that the agent is started with may still name one.
    #[serde(default)]
    pub(crate) former_cas: String,
    pub(crate) bootstrap_token: String,
    pub(crate) cluster_cidr: String,
    /// `HOST:PORT` of the servers: the one in use, and then the most recently listed.
    pub(crate) servers: Vec<String>,
    /// A `--server` that was not among them. Once it has accepted this agent, it replaces them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) new_server: Option<String>,
    /// The Node has not been registered yet, so another machine may still take the name.
    #[serde(default)]
    pub(crate) is_joining: bool,
}

#[derive(Serialize, Deserialize)]
struct Stored<T> {
    format: u32,
    role: Role,
    state: T,
}

/// A data directory. [`DataDir::open`] locks it.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    role: Role,
    directory: File,
}

impl DataDir {
    pub(crate) fn open(path: &Path, role: Role) -> Result<DataDir> {
        let advice = |error| Error::permanent(format_args!("{error}; run as root, or set --data-dir"));
        files::create_directory(path).and_then(|()| files::create_directory(&path.join("pki"))).map_err(advice)?;
        let data = DataDir::unlocked(path, role)?;
        data.lock().map(|()| data)
    }

    /// For reading, beside the process that has the directory.
    pub(crate) fn unlocked(path: &Path, role: Role) -> Result<DataDir> {
        let path = path.canonicalize().during(format_args!("resolve {}", path.display()))?;
        let directory = File::open(&path).during(format_args!("open {}", path.display()))?;
        Ok(DataDir { path, role, directory })
    }

    pub(crate) fn lock(&self) -> Result<()> {
        let path = &self.path;
        match self.directory.try_lock() {
            Err(TryLockError::WouldBlock) => {
                Err(Error::permanent(format_args!("{} is in use by another server, agent or command", path.display())))
            }
            locked => locked.during(format_args!("lock {}", path.display())),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path.join(name)
    }

    /// A permanent error about this directory. `problem` continues its path.
    pub(crate) fn error(&self, problem: impl std::fmt::Display) -> Error {
        Error::permanent(format_args!("the data directory {} {problem}", self.path.display()))
    }

    pub(crate) fn made_for_embedded_store(&self) -> Error {
        self.error(
            "was made for another store, the embedded one; leave out the --datastore flags, or set another --data-dir",
        )
    }

    pub(crate) fn made_for_external_store(&self, store: &str) -> Error {
        self.error(format_args!("was made for {store}; add its --datastore-endpoint, or set another --data-dir"))
    }

    pub(crate) fn write(&self, name: &str, content: &str) -> Result<()> {
        Ok(files::replace(&self.file(name), content, PRIVATE)?)
    }

    pub(crate) fn remove(&self, name: &str) -> Result<()> {
        match std::fs::remove_file(self.file(name)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.during(format_args!("remove {}", self.file(name).display())),
        }
    }

    /// The operator may have created the directory, to put manifests into it before the first start.
    pub(crate) fn make_private(&self) -> Result<()> {
        if !self.has("manifests")? {
            return Ok(());
        }
        let restricted = self.directory.set_permissions(std::fs::Permissions::from_mode(0o700));
        restricted.during(format_args!("restrict access to {}", self.path.display()))
    }

    /// Makes removals in `pki` durable.
    pub(crate) fn sync_pki(&self) -> Result<()> {
        File::open(self.file("pki")).and_then(|pki| pki.sync_all()).during("sync the directory pki")
    }

    /// Fails if the file `name` differs from what `cluster.json` has for it. It may be the only good copy.
    pub(crate) fn check_copy(&self, name: &str, expected: &str) -> Result<()> {
        let Some(old) = files::read(&self.file(name))?.filter(|old| old != expected) else { return Ok(()) };
        let offset = old.bytes().zip(expected.bytes()).take_while(|(old, expected)| old == expected).count();
        Err(self.error(format_args!(
            "has another key in {name} than in {CLUSTER}, from offset {offset}; if {CLUSTER} is the right one, move {name} away"
        )))
    }

    /// Fails if `pki` has files, which creating or joining a cluster would overwrite.
    pub(crate) fn check_unused(&self) -> Result<()> {
        let pki = self.file("pki");
        if pki.read_dir().during(format_args!("read {}", pki.display()))?.next().is_some() {
            return Err(
                self.error("has files in pki from another cluster or program; move pki away, or set --data-dir")
            );
        }
        Ok(())
    }

    /// Whether anything has this name. A dangling link counts, and an error is not taken for absence.
    pub(crate) fn has(&self, name: &str) -> Result<bool> {
        match self.file(name).symlink_metadata() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            found => found.map(|_| true).during(format_args!("read {}", self.file(name).display())),
        }
    }

    pub(crate) fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let Some((content, _)) = self.read_checked(name)? else { return Ok(None) };
        serde_json::from_value(content).map_err(|error| self.damaged(name, &error)).map(Some)
    }

    pub(crate) fn has_checksum(&self, name: &str) -> Result<bool> {
        Ok(self.read_checked(name)?.is_some_and(|(_, has_checksum)| has_checksum))
    }

    fn read_checked(&self, name: &str) -> Result<Option<(Value, bool)>> {
        let Some(text) = files::read(&self.file(name))? else { return Ok(None) };
        let mut content: Value = serde_json::from_str(&text).map_err(|error| self.damaged(name, &error))?;
        match content.as_object_mut().and_then(|fields| fields.remove(CHECKSUM)) {
            Some(stored) if stored != checksum(content.clone()) => {
                Err(self.damaged(name, &"it does not match its checksum"))
            }
            stored => Ok(Some((content, stored.is_some()))),
        }
    }

    fn damaged(&self, name: &str, cause: &dyn std::fmt::Display) -> Error {
        let other =
            if name == CLUSTER { "copy it from another server" } else { "see docs/cluster/setup.md#damaged-files" };
        self.error(format_args!("has a damaged {name}: {cause}; put the original back, or {other}"))
    }

    pub(crate) fn write_json(&self, name: &str, value: &impl Serialize) -> Result<()> {
        let mut content = serde_json::to_value(value).during(format_args!("encode {name}"))?;
        content[CHECKSUM] = checksum(content.clone()).into();
        self.write(name, &format!("{content:#}\n"))
    }

    pub(crate) fn load<T: DeserializeOwned>(&self) -> Result<Option<T>> {
        match self.read_json::<Stored<serde::de::IgnoredAny>>(STATE)? {
            Some(Stored { format, .. }) if format != FORMAT => {
                Err(self.error(format_args!("has format {format} in {STATE}, and this version reads format {FORMAT}")))
            }
            Some(Stored { role, .. }) if role != self.role => {
                Err(self.error(format_args!("belongs to `fairlead {role}`")))
            }
            _ => Ok(self.read_json::<Stored<T>>(STATE)?.map(|stored| stored.state)),
        }
    }

    pub(crate) fn save(&self, state: &impl Serialize) -> Result<()> {
        self.write_json(STATE, &Stored { format: FORMAT, role: self.role, state })
    }

    /// What tells this agent from another one with the same name. It is generated at the first call.
    pub(crate) fn agent_id(&self) -> Result<String> {
        let Some(text) = files::read(&self.file(AGENT_ID))? else {
            let id = hex::encode(random::<16>()?);
            return self.write(AGENT_ID, &format!("{id}\n")).map(|()| id);
        };
        let id = Some(text.trim()).filter(|id| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));
        id.map(str::to_owned).ok_or_else(|| self.damaged(AGENT_ID, &"it is not 32 hexadecimal digits"))
    }

    /// Removes what an agent's join has written, so that the next start is a first one.
    pub(crate) fn undo_join(&self) -> Result<()> {
        if self.has("pki/node")? {
            std::fs::remove_dir_all(self.file("pki/node"))
                .during(format_args!("undo the join in {}", self.path.display()))?;
        }
        ["pki/ca.crt", BOOTSTRAP_KUBECONFIG, NODE_KUBECONFIG, crate::server_list::FILE, shared::FILE, STATE]
            .iter()
            .try_for_each(|name| self.remove(name))
    }

    /// Fails if a flag contradicts a value that was fixed earlier.
    pub(crate) fn check_fixed(&self, flag: &str, given: Option<impl ToString>, stored: impl ToString) -> Result<()> {
        let stored = stored.to_string();
        match given.map(|given| given.to_string()).filter(|given| *given != stored) {
            Some(given) => {
                Err(self.error(format_args!("was set up with {flag} {stored}, which cannot change to {given}")))
            }
            None => Ok(()),
        }
    }

    /// Fails if the token names none of the CAs that this cluster has or had.
    pub(crate) fn check_cluster(&self, token: Option<&Token>, lineage: &str) -> Result<()> {
        match token {
            Some(token) if !token.is_chosen() && token.find_ca(lineage, "").is_none() => {
                Err(self
                    .error("belongs to another cluster than the token; to join that cluster, move the directory away"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_serves_one_process_one_role_and_one_format() {
        let temporary = tempfile::TempDir::new().unwrap();
        let open = |role| DataDir::open(temporary.path(), role);
        let failure = |role| open(role).and_then(|data| data.load::<ServerState>()).unwrap_err().to_string();
        let state = ServerState { name: "a".into(), address: [10, 0, 0, 1].into(), stage: Stage::Founding };
        let data = open(Role::Server).unwrap();
        data.save(&state).unwrap();
        assert_eq!(data.load().unwrap(), Some(state));
        assert!(failure(Role::Server).contains("in use"));
        // A child process of another test may hold a copy of the descriptor for a moment.
        data.directory.unlock().unwrap();
        let agent = open(Role::Agent).unwrap();
        let failure = || agent.load::<ServerState>().unwrap_err().to_string();
        assert!(failure().contains("belongs to `fairlead server`"));
        agent.write(STATE, r#"{"format": 2, "role": "agent", "state": []}"#).unwrap();
        assert!(failure().contains("has format 2"));
        agent.write(STATE, "{").unwrap();
        assert!(failure().contains("damaged state.json"));
    }
}
