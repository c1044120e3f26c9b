//! The journal of a fake runtime: one line of JSON for each change, from which the next process restores the state.
//!
//! Each line is one write, so it survives a kill of the process whole or not at all. Nothing is synced.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_cri::v1;
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::lifetime;
use crate::records::{Container, Sandbox};
use crate::state::State;

/// The largest journal, enough for some 100,000 pods. Beyond it the runtime is unavailable.
const BYTES_MAX: u64 = 1 << 30;

/// What has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Event {
    SandboxStarted,
    SandboxStopped,
    SandboxRemoved,
    ContainerCreated,
    ContainerStarted,
    ContainerExited,
    ContainerRemoved,
    /// A call has begun to wait for the hang file to go away.
    Hung,
    Resumed,
}

/// What an event is about.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Subject {
    id: String,
    sandbox: String,
    pod_uid: String,
    namespace: String,
    pod: String,
    container: String,
    attempt: u32,
    exit_code: i32,
    /// CRI's messages in base64. The configuration is written once.
    config: String,
    status: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    /// By the system's clock.
    unix_nanos: i64,
    event: Event,
    #[serde(flatten)]
    subject: Subject,
}

#[derive(Debug)]
pub(crate) struct Journal {
    file: File,
    bytes: u64,
    /// Calls wait while this file exists.
    pub(crate) hang_file: PathBuf,
    pub(crate) is_hung: bool,
    /// Why a line could not be written. Nothing is written after that.
    pub(crate) failure: Option<String>,
}

pub(crate) fn unix_nanos() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos()).unwrap_or(i64::MAX)
}

fn encode(message: &impl Message) -> String {
    STANDARD.encode(message.encode_to_vec())
}

fn decode<M: Message + Default>(text: &str) -> io::Result<M> {
    Ok(M::decode(&STANDARD.decode(text).map_err(io::Error::other)?[..])?)
}

impl State {
    /// Restores the state from the journal of `name`, and writes to that from now on. An incomplete last line is dropped.
    pub(crate) fn open_journal(&mut self, directory: &Path, name: &str) -> io::Result<()> {
        std::fs::create_dir_all(directory)?;
        let path = directory.join(format!("{name}.jsonl"));
        let file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        if file.metadata()?.len() > BYTES_MAX {
            return Err(io::Error::other(format!("it is larger than {BYTES_MAX} bytes")));
        }
        let (mut reader, mut line, mut bytes) = (BufReader::new((&file).take(BYTES_MAX)), Vec::new(), 0);
        for number in 1.. {
            line.clear();
            if reader.read_until(b'\n', &mut line)? == 0 || !line.ends_with(b"\n") {
                break;
            }
            let replayed = serde_json::from_slice(&line).map_err(io::Error::other).and_then(|line| self.replay(line));
            replayed.map_err(|error| io::Error::other(format!("line {number}: {error}")))?;
            bytes += line.len() as u64;
        }
        file.set_len(bytes)?;
        let hang_file = directory.join(format!("{name}.hang"));
        self.journal = Some(Journal { file, bytes, hang_file, is_hung: false, failure: None });
        Ok(())
    }

    fn replay(&mut self, Line { event, subject, .. }: Line) -> io::Result<()> {
        let Subject { id, sandbox: sandbox_id, config, status, .. } = subject;
        let unknown = || io::Error::other("the sandbox or container was never created");
        match event {
            Event::SandboxStarted => {
                self.sandboxes.insert(id, Sandbox::new(&decode(&config)?, decode(&status)?));
            }
            Event::SandboxStopped => self.sandboxes.get_mut(&id).ok_or_else(unknown)?.status = decode(&status)?,
            Event::SandboxRemoved => {
                self.containers.retain(|_, container| container.sandbox_id != id);
                self.sandboxes.remove(&id);
            }
            Event::ContainerCreated => {
                let (config, status) = (decode(&config)?, decode(&status)?);
                let annotations = &self.sandboxes.get(&sandbox_id).ok_or_else(unknown)?.summary().annotations;
                let exit = lifetime::exit_of(annotations, &config).map_err(io::Error::other)?;
                self.containers.insert(id, Container::new(sandbox_id, &config, status, exit));
            }
            Event::ContainerStarted | Event::ContainerExited => {
                self.containers.get_mut(&id).ok_or_else(unknown)?.status = decode(&status)?;
            }
            Event::ContainerRemoved => drop(self.containers.remove(&id)),
            Event::Hung | Event::Resumed => {}
        }
        Ok(())
    }

    /// Writes an event about the sandbox or container `id`, which must still be in the state.
    pub(crate) fn note(&mut self, event: Event, id: &str) {
        let Some(journal) = self.journal.as_mut().filter(|journal| journal.failure.is_none()) else { return };
        let container = self.containers.get(id);
        let sandbox_id = container.map_or(id, |container| &container.sandbox_id);
        let mut subject = Subject { id: id.into(), sandbox: sandbox_id.into(), ..Subject::default() };
        if let Some(sandbox) = self.sandboxes.get(sandbox_id) {
            let v1::PodSandboxMetadata { uid, namespace, name, attempt } =
                sandbox.status.metadata.clone().unwrap_or_default();
            subject = Subject { pod_uid: uid, namespace, pod: name, attempt, ..subject };
            match event {
                Event::SandboxStarted => {
                    (subject.config, subject.status) = (encode(&sandbox.config.get()), encode(&sandbox.whole_status()))
                }
                Event::SandboxStopped => subject.status = encode(&sandbox.whole_status()),
                _ => {}
            }
        }
        if let Some(container) = container {
            let (config, status) = (&container.config, &container.whole_status());
            let v1::ContainerMetadata { name, attempt } = status.metadata.clone().unwrap_or_default();
            subject = Subject { container: name, attempt, exit_code: status.exit_code, ..subject };
            match event {
                Event::ContainerCreated => (subject.config, subject.status) = (encode(&config.get()), encode(status)),
                Event::ContainerStarted | Event::ContainerExited => subject.status = encode(status),
                _ => {}
            }
        }
        if let Err(error) = journal.append(&Line { unix_nanos: unix_nanos(), event, subject }) {
            journal.failure = Some(format!("cannot write the journal: {error}"));
        }
    }
}

impl Journal {
    fn append(&mut self, line: &Line) -> io::Result<()> {
        let mut text = serde_json::to_vec(line)?;
        text.push(b'\n');
        self.bytes += text.len() as u64;
        if self.bytes > BYTES_MAX {
            return Err(io::Error::other(format!("it has reached {BYTES_MAX} bytes")));
        }
        self.file.write_all(&text)
    }
}
