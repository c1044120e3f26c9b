//! Writes and reads history files.
//!
//! The reader bounds the length of a line and the number of records, and names the line of an error. A last line
//! without a newline, as a killed run leaves it, is dropped if it is incomplete.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use crate::content::{Content, Contents, Recording};
use crate::event::{Event, Record};
use crate::header::{FORMAT, Header};

/// The longest line of a history.
pub const LINE_BYTES_MAX: usize = 16 << 20;
/// The most records of a history.
pub const RECORDS_MAX: usize = 20_000_000;

/// Records a run, from any thread. A failed write does not stop the run; [`Recorder::finish`] returns it.
pub struct Recorder {
    clock: Box<dyn Fn() -> u64 + Send + Sync>,
    ids: AtomicU64,
    output: Mutex<Output>,
}

struct Output {
    writer: Option<Box<dyn Write + Send>>,
    failure: Option<io::Error>,
    last_at: u64,
    records: usize,
    /// Requests with lower ids belong to an earlier history.
    first_id: u64,
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").finish_non_exhaustive()
    }
}

/// A line after the header. Readers that know no `content` ignore it.
#[derive(Serialize, Deserialize)]
struct Line<E, C> {
    at: u64,
    event: E,
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<C>,
}

fn write_line(writer: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    if line.len() > LINE_BYTES_MAX {
        return Err(io::Error::other(format!("a record is longer than {LINE_BYTES_MAX} bytes")));
    }
    writer.write_all(&line)
}

impl Recorder {
    /// Creates or replaces the file at `path`. `clock` returns nanoseconds since the start of the run.
    pub fn create(
        path: &Path,
        header: &Header,
        clock: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> io::Result<Recorder> {
        Recorder::new(BufWriter::with_capacity(1 << 16, File::create(path)?), header, clock)
    }

    /// Like [`Recorder::create`], for any writer.
    pub fn new(
        mut writer: impl Write + Send + 'static,
        header: &Header,
        clock: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> io::Result<Recorder> {
        write_line(&mut writer, header)?;
        let output = Output { writer: Some(Box::new(writer)), failure: None, last_at: 0, records: 0, first_id: 0 };
        Ok(Recorder { clock: Box::new(clock), ids: AtomicU64::new(1), output: Mutex::new(output) })
    }

    /// Finishes the history, and goes on in a new file with the same clock. Earlier requests and their watches are left out of it.
    pub fn begin(&self, path: &Path, header: &Header) -> io::Result<()> {
        self.finish()?;
        let mut writer = BufWriter::with_capacity(1 << 16, File::create(path)?);
        write_line(&mut writer, header)?;
        let output = &mut *self.output();
        output.writer = Some(Box::new(writer));
        (output.records, output.first_id) = (0, self.next_id());
        Ok(())
    }

    /// Nanoseconds since the start of the run.
    pub fn now(&self) -> u64 {
        (self.clock)()
    }

    /// A number for a request, informer or fault that is unique in the run.
    pub fn next_id(&self) -> u64 {
        self.ids.fetch_add(1, Ordering::Relaxed)
    }

    fn output(&self) -> MutexGuard<'_, Output> {
        self.output.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an event with the current time.
    pub fn record(&self, event: impl Into<Event>) {
        self.record_with(&event.into(), &Content::default());
    }

    /// The same, with the content of the event's objects.
    pub fn record_with(&self, event: &Event, content: &Content) {
        let content = Some(content).filter(|content| !crate::is_default(*content));
        let output = &mut *self.output();
        let request = match event {
            Event::Request(request) => request.id,
            Event::Response(response) => response.id,
            Event::Watch(watch) => watch.id,
            _ => u64::MAX,
        };
        let Some(writer) = output.writer.as_mut().filter(|_| request >= output.first_id) else { return };
        // The clock is read under the lock, so that records are in time order.
        output.last_at = output.last_at.max(self.now());
        output.records += 1;
        let written = match output.records > RECORDS_MAX {
            true => Err(io::Error::other(format!("the history has more than {RECORDS_MAX} records"))),
            false => write_line(writer, &Line { at: output.last_at, event, content }),
        };
        if let Err(error) = written {
            (output.writer, output.failure) = (None, Some(error));
        }
    }

    /// Flushes and closes the history; later events are dropped. Returns the first write error.
    pub fn finish(&self) -> io::Result<()> {
        let mut output = self.output();
        match (output.failure.take(), output.writer.take()) {
            (Some(error), _) => Err(error),
            (None, Some(mut writer)) => writer.flush(),
            (None, None) => Ok(()),
        }
    }
}

/// Why a history cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file cannot be opened or read.
    #[error("cannot read the history: {0}")]
    Io(#[from] io::Error),
    /// The first line is not the header of a control-plane history. The file may be a history of the store.
    #[error("not a control-plane history: the first line is no header with format {FORMAT:?}")]
    Format,
    /// A line is malformed or exceeds a limit.
    #[error("line {line} of the history: {problem}")]
    Line {
        /// Its number, from 1.
        line: usize,
        /// What is wrong with it.
        problem: String,
    },
}

/// A whole history. Record `i` is line `i + 2` of the file.
#[derive(Clone, Debug, PartialEq)]
pub struct History {
    /// Its first line.
    pub header: Header,
    /// Its records, in time order.
    pub records: Vec<Record>,
}

impl History {
    /// Reads the file at `path`.
    pub fn open(path: &Path) -> Result<History, ReadError> {
        History::read(BufReader::new(File::open(path)?))
    }

    /// Reads a history.
    pub fn read(reader: impl BufRead) -> Result<History, ReadError> {
        Ok(Recording::read(reader)?.history)
    }

    /// Writes the history as [`History::read`] reads it.
    pub fn write(&self, mut writer: impl Write) -> io::Result<()> {
        write_all(&mut writer, self, &Contents::new())
    }
}

fn write_all(writer: &mut dyn Write, history: &History, contents: &Contents) -> io::Result<()> {
    write_line(writer, &history.header)?;
    for (index, Record { at, event }) in history.records.iter().enumerate() {
        write_line(writer, &Line { at: *at, event, content: contents.get(&index) })?;
    }
    writer.flush()
}

impl Recording {
    /// Reads the file at `path`.
    pub fn open(path: &Path) -> Result<Recording, ReadError> {
        Recording::read(BufReader::new(File::open(path)?))
    }

    /// Reads a history with the content of its records.
    pub fn read(mut reader: impl BufRead) -> Result<Recording, ReadError> {
        let mut buffer = Vec::new();
        read_line(&mut reader, &mut buffer, 1)?;
        let first: serde_json::Value = serde_json::from_slice(&buffer).map_err(|_| ReadError::Format)?;
        if first.get("format").and_then(serde_json::Value::as_str) != Some(FORMAT) {
            return Err(ReadError::Format);
        }
        let header =
            serde_json::from_value(first).map_err(|error| ReadError::Line { line: 1, problem: error.to_string() })?;
        let (mut records, mut contents) = (Vec::<Record>::new(), Contents::new());
        loop {
            let line = records.len() + 2;
            read_line(&mut reader, &mut buffer, line)?;
            let problem = match serde_json::from_slice::<Line<Event, Content>>(&buffer) {
                Err(error) if error.is_eof() && !buffer.ends_with(b"\n") => {
                    return Ok(Recording { history: History { header, records }, contents });
                }
                Err(error) => error.to_string(),
                Ok(_) if records.len() == RECORDS_MAX => format!("more than {RECORDS_MAX} records"),
                Ok(record) if records.last().is_some_and(|last| last.at > record.at) => {
                    "its time is before that of the previous record".to_owned()
                }
                Ok(Line { at, event, content }) => {
                    contents.extend(content.map(|content| (records.len(), content)));
                    records.push(Record { at, event });
                    continue;
                }
            };
            return Err(ReadError::Line { line, problem });
        }
    }

    /// Writes it as [`Recording::read`] reads it.
    pub fn write(&self, mut writer: impl Write) -> io::Result<()> {
        write_all(&mut writer, &self.history, &self.contents)
    }
}

fn read_line(reader: &mut impl BufRead, buffer: &mut Vec<u8>, line: usize) -> Result<(), ReadError> {
    buffer.clear();
    match reader.take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', buffer)? > LINE_BYTES_MAX {
        true => Err(ReadError::Line { line, problem: format!("longer than {LINE_BYTES_MAX} bytes") }),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Change, Facts, Key, Object, Phase, Pod, Request, Version};

    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn recorded() -> (Vec<Event>, String) {
        let facts = Facts::Pod(Pod { node: "n1".into(), ..Pod::default() });
        let object = Object { key: Key::new("pods", "default", "a\n"), facts, ..Object::default() };
        let events = vec![
            Change { revision: 7, deleted: false, object }.into(),
            Request { id: 1, version: Version::Exact(7), ..Request::default() }.into(),
            Phase::End.into(),
        ];
        let (output, clock) = (Shared::default(), AtomicU64::new(9));
        let backwards = move || clock.fetch_sub(1, Ordering::Relaxed);
        let recorder = Recorder::new(output.clone(), &Header::new("test", 1), backwards).unwrap();
        events.iter().cloned().for_each(|event: Event| recorder.record(event));
        recorder.finish().unwrap();
        recorder.record(Phase::Setup);
        (events, String::from_utf8(output.0.lock().unwrap().clone()).unwrap())
    }

    #[test]
    fn recorded_events_are_read_back_in_time_order() {
        let (events, text) = recorded();
        let history = History::read(text.as_bytes()).unwrap();
        assert_eq!(history.header, Header::new("test", 1));
        assert_eq!(history.records, events.into_iter().map(|event| Record { at: 9, event }).collect::<Vec<_>>());
    }

    #[test]
    fn reader_drops_a_torn_last_line() {
        let text = recorded().1;
        assert_eq!(History::read(&text.as_bytes()[..text.len() - 5]).unwrap().records.len(), 2);
    }

    #[test]
    fn reader_names_the_malformed_line() {
        let error = |text: String| History::read(text.as_bytes()).unwrap_err().to_string();
        let text = recorded().1;
        assert!(error(String::new()).starts_with("not a control-plane history"));
        assert!(error("{\"version\":1}\n".into()).starts_with("not a control-plane history"));
        assert!(error(text.replace("\"request\"", "\"other\"")).starts_with("line 3 "));
        assert!(error(format!("{text}\n")).starts_with("line 5 "));
        assert!(error(text.replacen("\"at\":9", "\"at\":10", 1)).contains("before that of the previous"));
        assert!(error(text + &" ".repeat(LINE_BYTES_MAX + 1)).contains("longer than"));
    }

    #[test]
    fn finish_returns_the_first_write_error() {
        let recorder = Recorder::new(io::Cursor::new([0; 1024]), &Header::new("test", 1), || 0).unwrap();
        recorder.record(Event::Doubt("x".repeat(1024)));
        assert_eq!(recorder.finish().unwrap_err().kind(), io::ErrorKind::WriteZero);
    }

    #[test]
    fn store_paths_map_to_keys() {
        let key = |path: &str| Key::from_store_path(&format!("/registry/{path}")).map(|key| key.to_string());
        assert_eq!(key("minions/n1").unwrap(), "nodes/n1");
        assert_eq!(key("services/specs/default/web").unwrap(), "services/default/web");
        assert_eq!(key("example.com/widgets/default/w").unwrap(), "widgets.example.com/default/w");
        assert_eq!(key("apiregistration.k8s.io/apiservices/v1.apps").unwrap(), "apiservices/v1.apps");
        assert_eq!((key("ranges/serviceips"), key("health")), (None, None));
    }
}
