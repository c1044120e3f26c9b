//! Follows the journals of the nodes' fake runtimes, and records the starts and stops of containers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use fairlead_plane_history::{Container, ContainerStep, Event, Key, Recorder};
use serde::Deserialize;

/// The name of static pods, to which the agent appends the node's. The store does not know their UIDs, so they are not recorded.
pub(crate) const STATIC_POD: &str = "chaos-static";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    unix_nanos: i64,
    event: String,
    id: String,
    pod_uid: String,
    namespace: String,
    pod: String,
    container: String,
    attempt: u32,
}

#[derive(Default)]
struct Journal {
    offset: u64,
    hangs: u64,
    static_overlaps: u64,
    /// By the runtime's ID.
    running: HashMap<String, Container>,
}

/// The journals of all nodes, and how far each was read.
pub struct Journals {
    directory: PathBuf,
    nodes: BTreeMap<String, Journal>,
}

impl Journals {
    /// `directory` is the `--fake-state-dir` of the nodes.
    pub fn new(directory: PathBuf, nodes: impl Iterator<Item = String>) -> Journals {
        Journals { directory, nodes: nodes.map(|node| (node, Journal::default())).collect() }
    }

    /// While this file exists, every call of the node's runtime waits.
    pub(crate) fn hang_switch(&self, node: &str) -> PathBuf {
        self.directory.join(format!("{node}.hang"))
    }

    /// How often the node's runtime has begun to hang.
    pub(crate) fn hangs(&self, node: &str) -> u64 {
        self.nodes.get(node).map_or(0, |journal| journal.hangs)
    }

    /// The UIDs of the static pods that run on a node.
    pub(crate) fn static_pods(&self, node: &str) -> BTreeSet<String> {
        self.running().filter(|it| it.node == node && is_static(it)).map(|it| it.uid.clone()).collect()
    }

    /// How often a static pod was started on a node while another one ran.
    pub(crate) fn static_overlaps(&self, node: &str) -> u64 {
        self.nodes.get(node).map_or(0, |journal| journal.static_overlaps)
    }

    /// The containers and sandboxes that run.
    pub fn running(&self) -> impl Iterator<Item = &Container> {
        self.nodes.values().flat_map(|journal| journal.running.values())
    }

    /// Adds the new steps to the history. A journal that cannot be read makes the run inconclusive.
    pub fn record(&mut self, recorder: &Recorder) {
        match self.read() {
            Ok(steps) => steps.into_iter().for_each(|step| recorder.record(step)),
            Err(error) => recorder.record(Event::Doubt(format!("cannot read a node's journal: {error}"))),
        }
    }

    /// The steps since the last call, of all nodes in time order.
    pub fn read(&mut self) -> io::Result<Vec<Container>> {
        let mut steps = Vec::new();
        for (node, journal) in &mut self.nodes {
            for line in complete_lines(&self.directory.join(format!("{node}.jsonl")), &mut journal.offset)?.lines() {
                let line: Line = serde_json::from_str(line)?;
                let at = line.unix_nanos;
                steps.extend(journal.apply(node, line).filter(|step| !is_static(step)).map(|step| (at, step)));
            }
        }
        steps.sort_by_key(|(at, _)| *at);
        Ok(steps.into_iter().map(|(_, step)| step).collect())
    }
}

fn is_static(container: &Container) -> bool {
    container.pod.name.starts_with(STATIC_POD)
}

impl Journal {
    fn apply(&mut self, node: &str, line: Line) -> Option<Container> {
        match line.event.as_str() {
            "sandbox-started" | "container-started" => {
                let container = Container {
                    node: node.to_owned(),
                    pod: Key::new("pods", line.namespace, line.pod),
                    uid: line.pod_uid,
                    name: line.container,
                    attempt: line.attempt,
                    step: ContainerStep::Start,
                };
                let is_rival = |other: &Container| other.pod == container.pod && other.uid != container.uid;
                self.static_overlaps += u64::from(is_static(&container) && self.running.values().any(is_rival));
                self.running.insert(line.id, container.clone());
                Some(container)
            }
            "sandbox-stopped" | "sandbox-removed" | "container-exited" | "container-removed" => {
                self.running.remove(&line.id).map(|container| Container { step: ContainerStep::Stop, ..container })
            }
            "hung" => {
                self.hangs += 1;
                None
            }
            _ => None,
        }
    }
}

fn complete_lines(path: &Path, offset: &mut u64) -> io::Result<String> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        file => file?,
    };
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(*offset))?;
    file.read_to_end(&mut bytes)?;
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1));
    *offset += bytes.len() as u64;
    String::from_utf8(bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn steps_come_once_in_time_order_and_a_partial_line_waits() {
        let directory = tempfile::tempdir().unwrap();
        let line =
            |at: i64, event: &str| format!(r#"{{"unix_nanos":{at},"event":"{event}","id":"1","pod":"p"}}"#) + "\n";
        let write = |node: &str, text: &str| fs::write(directory.path().join(format!("{node}.jsonl")), text).unwrap();
        let mut journals = Journals::new(directory.path().to_owned(), ["a", "b", "c"].map(String::from).into_iter());
        let mut read = || journals.read().unwrap().into_iter().map(|it| (it.node, it.step)).collect::<Vec<_>>();

        let a = [line(2, "container-started"), line(3, "container-exited"), line(4, "container-removed")].concat();
        write("a", &a[..line(2, "container-started").len() + 9]);
        write("b", &[line(1, "container-started"), line(2, "hung")].concat());
        assert_eq!(read(), [("b".to_owned(), ContainerStep::Start), ("a".to_owned(), ContainerStep::Start)]);
        write("a", &a);
        assert_eq!(read(), [("a".to_owned(), ContainerStep::Stop)]);
        assert_eq!((journals.hangs("a"), journals.hangs("b")), (0, 1));
    }

    #[test]
    fn static_pods_are_not_recorded_and_their_overlaps_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        let line = |(event, uid): (&str, &str)| {
            format!(r#"{{"event":"sandbox-{event}","id":"{uid}","pod_uid":"{uid}","pod":"{STATIC_POD}-a"}}"#) + "\n"
        };
        let lines = [("started", "1"), ("stopped", "1"), ("started", "2"), ("started", "3")].map(line);
        fs::write(directory.path().join("a.jsonl"), lines.concat()).unwrap();
        let mut journals = Journals::new(directory.path().to_owned(), ["a".to_owned()].into_iter());
        assert_eq!(journals.read().unwrap(), []);
        assert_eq!(journals.static_overlaps("a"), 1);
        assert_eq!(Vec::from_iter(journals.static_pods("a")), ["2", "3"]);
    }
}
