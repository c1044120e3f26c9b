//! Samples as a pprof profile, with symbols resolved so that reading it needs no binary.
//!
//! Field numbers: `profile.proto` of `google/pprof`.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use pprof::{Frames, Symbol, UnresolvedReport};
use prost::Message;

#[derive(Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mapping: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(uint64, tag = "9")]
    time_nanos: u64,
    #[prost(uint64, tag = "10")]
    duration_nanos: u64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(uint64, tag = "12")]
    period: u64,
}

#[derive(Clone, Copy, Message)]
struct ValueType {
    #[prost(uint64, tag = "1")]
    kind: u64,
    #[prost(uint64, tag = "2")]
    unit: u64,
}

#[derive(Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    value: Vec<u64>,
    #[prost(message, repeated, tag = "3")]
    label: Vec<Label>,
}

#[derive(Message)]
struct Label {
    #[prost(uint64, tag = "1")]
    key: u64,
    #[prost(uint64, tag = "2")]
    text: u64,
}

#[derive(Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "5")]
    filename: u64,
    #[prost(bool, tag = "7")]
    has_functions: bool,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    /// Inlined functions first, their caller last.
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    #[prost(uint32, tag = "2")]
    line: u32,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    name: u64,
    #[prost(uint64, tag = "4")]
    filename: u64,
}

/// Numbers distinct values from 1, in the order in which they come.
#[derive(Default)]
struct Table<T>(BTreeMap<T, u64>);

impl<T: Ord> Table<T> {
    fn id(&mut self, value: T) -> u64 {
        let next = self.0.len() as u64 + 1;
        *self.0.entry(value).or_insert(next)
    }

    fn into_rows(self) -> impl Iterator<Item = (T, u64)> {
        let mut rows = Vec::from_iter(self.0);
        rows.sort_unstable_by_key(|(_, id)| *id);
        rows.into_iter()
    }
}

#[derive(Default)]
struct Tables {
    strings: Table<String>,
    /// Name and file.
    functions: Table<(u64, u64)>,
    locations: Table<Vec<Line>>,
}

impl Tables {
    fn string(&mut self, text: &str) -> u64 {
        if text.is_empty() { 0 } else { self.strings.id(text.to_owned()) }
    }

    fn line(&mut self, symbol: &Symbol) -> Line {
        let function = (self.string(&symbol.name()), self.string(&symbol.filename()));
        Line { function_id: self.functions.id(function), line: symbol.lineno() }
    }

    fn sample(&mut self, stack: &Frames, count: u64, period: u64) -> Sample {
        let locations = stack.frames.iter().map(|symbols| {
            let lines = symbols.iter().map(|symbol| self.line(symbol)).collect();
            self.locations.id(lines)
        });
        let location_id = locations.collect();
        let thread = Label { key: self.string("thread"), text: self.string(&stack.thread_name_or_id()) };
        Sample { location_id, value: vec![count, count * period], label: vec![thread] }
    }
}

pub(crate) fn encode(report: UnresolvedReport) -> Vec<u8> {
    let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(0);
    let period = nanos(Duration::from_secs(1) / report.timing.frequency.unsigned_abs());
    let mut tables = Tables::default();
    let mut value_type = |kind, unit| ValueType { kind: tables.string(kind), unit: tables.string(unit) };
    let (samples, cpu) = (value_type("samples", "count"), value_type("cpu", "nanoseconds"));
    let mapping = Mapping { id: 1, filename: tables.string("fairlead"), has_functions: true };
    let stacks = report.data.into_iter();
    let sample =
        stacks.map(|(stack, count)| tables.sample(&stack.into(), count.unsigned_abs() as u64, period)).collect();
    let profile = Profile {
        sample_type: vec![samples, cpu],
        sample,
        location: tables
            .locations
            .into_rows()
            .map(|(line, id)| Location { id, mapping_id: mapping.id, line })
            .collect(),
        mapping: vec![mapping],
        function: tables.functions.into_rows().map(|((name, filename), id)| Function { id, name, filename }).collect(),
        string_table: std::iter::once(String::new()).chain(tables.strings.into_rows().map(|(text, _)| text)).collect(),
        time_nanos: nanos(report.timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default()),
        duration_nanos: nanos(report.timing.duration),
        period_type: Some(cpu),
        period,
    };
    profile.encode_to_vec()
}
