//! The plugin `template`: responses that are computed from the question. No I/O.
//!
//! Of Go's template language, it has only the actions that insert a part of the question.

use regex::bytes::{Captures, Regex};

use crate::records::Record;
use crate::rules::is_within;
use crate::wire::{self, Code, is_valid_name};

/// Of a record's text.
const LINE_BYTES_MAX: usize = 1_024;

/// The records of a response, or the code of one that has none.
pub(crate) type Outcome = Result<Vec<(String, Record)>, Code>;

#[derive(Clone, Debug)]
enum Piece {
    Text(String),
    Name,
    Zone,
    /// A group of the regular expression, by its number.
    Match(usize),
    Group(String),
}

/// A record in the syntax of a zone file, with actions.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    owner: Vec<Piece>,
    kind: u16,
    data: Vec<Piece>,
}

fn action(text: &str) -> Result<Piece, String> {
    let piece = match text.split_whitespace().collect::<Vec<_>>()[..] {
        [".Name"] => Some(Piece::Name),
        [".Zone"] => Some(Piece::Zone),
        [".Class"] => Some(Piece::Text("IN".into())),
        ["index", ".Match", number] => number.parse().ok().map(Piece::Match),
        [field] => field.strip_prefix(".Group.").map(|group| Piece::Group(group.into())),
        _ => None,
    };
    piece.ok_or_else(|| format!("the action {{{{{text}}}}} is not supported"))
}

/// Splits at the spaces outside of actions.
fn fields(mut text: &str) -> Result<Vec<Vec<Piece>>, String> {
    let (mut all, mut field) = (Vec::new(), Vec::new());
    while let Some(first) = text.chars().next() {
        if let Some(rest) = text.strip_prefix("{{") {
            let (inside, rest) = rest.split_once("}}").ok_or("a }} is missing")?;
            field.push(action(inside)?);
            text = rest;
            continue;
        }
        match field.last_mut() {
            _ if first.is_whitespace() => all.push(std::mem::take(&mut field)),
            Some(Piece::Text(last)) => last.push(first),
            _ => field.push(Piece::Text(first.into())),
        }
        text = &text[first.len_utf8()..];
    }
    Ok(all.into_iter().chain([field]).filter(|field| !field.is_empty()).collect())
}

impl Line {
    pub(crate) fn parse(text: &str) -> Result<Line, String> {
        if text.len() > LINE_BYTES_MAX {
            return Err(format!("the limit of a record is {LINE_BYTES_MAX} bytes"));
        }
        let unsupported = || format!("{text:?} is not an A, AAAA, CNAME or PTR record");
        let fields = fields(text)?;
        let [owner, .., kind, data] = &fields[..] else { return Err(unsupported()) };
        let kind = if let [Piece::Text(kind)] = &kind[..] { wire::kind_of(kind) } else { None };
        let kind = kind.filter(|kind| [wire::A, wire::AAAA, wire::CNAME, wire::PTR].contains(kind));
        Ok(Line { owner: owner.clone(), kind: kind.ok_or_else(unsupported)?, data: data.clone() })
    }

    /// `None` if the result is malformed.
    fn render(&self, question: &Question<'_>) -> Option<(String, Record)> {
        let name = |pieces| Some(question.fill(pieces)).filter(|name| is_valid_name(name));
        let record = match self.kind {
            wire::A => Record::Address(question.fill(&self.data).parse::<std::net::Ipv4Addr>().ok()?.into()),
            wire::AAAA => Record::Address(question.fill(&self.data).parse::<std::net::Ipv6Addr>().ok()?.into()),
            wire::CNAME => Record::Alias(name(&self.data)?),
            _ => Record::Pointer(name(&self.data)?),
        };
        Some((name(&self.owner)?, record))
    }
}

/// What the actions insert.
struct Question<'a> {
    /// With its final dot.
    name: &'a str,
    zone: &'a str,
    groups: Option<Captures<'a>>,
}

impl Question<'_> {
    /// The text in lowercase, without a final dot.
    fn fill(&self, pieces: &[Piece]) -> String {
        let group = |found: Option<regex::bytes::Match<'_>>| {
            String::from_utf8_lossy(found.map_or(&[], |it| it.as_bytes())).into_owned()
        };
        let text = |piece: &Piece| match piece {
            Piece::Text(text) => text.to_ascii_lowercase(),
            Piece::Name => self.name.to_owned(),
            Piece::Zone => format!("{}.", self.zone),
            Piece::Match(0) if self.groups.is_none() => self.name.to_owned(),
            Piece::Match(number) => group(self.groups.as_ref().and_then(|groups| groups.get(*number))),
            Piece::Group(name) => group(self.groups.as_ref().and_then(|groups| groups.name(name))),
        };
        String::from_iter(pieces.iter().map(text)).trim_end_matches('.').to_owned()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Template {
    /// The domains of its server block.
    pub(crate) servers: Vec<String>,
    pub(crate) zones: Vec<String>,
    pub(crate) kind: u16,
    /// Without any, all names of its zones match.
    pub(crate) patterns: Vec<Regex>,
    pub(crate) code: Code,
    pub(crate) answers: Vec<Line>,
    /// The domains in which a name that matches no pattern is passed on. In others it gets SERVFAIL.
    pub(crate) falls_through: Vec<String>,
}

impl Template {
    /// `None` if the question is passed on.
    pub(crate) fn answer(&self, name: &str, kind: u16) -> Option<Outcome> {
        let zone = self.zones.iter().filter(|zone| is_within(name, zone)).max_by_key(|zone| zone.len())?;
        if self.kind != kind && ![self.kind, kind].contains(&wire::ANY) {
            return None;
        }
        let dotted = format!("{name}.");
        let groups = self.patterns.iter().find_map(|pattern| pattern.captures(dotted.as_bytes()));
        if groups.is_none() && !self.patterns.is_empty() {
            let is_passed_on = self.falls_through.iter().any(|domain| is_within(name, domain));
            return (!is_passed_on).then_some(Err(Code::ServerFailure));
        }
        if self.code != Code::NoError {
            return Some(Err(self.code));
        }
        let question = Question { name: &dotted, zone, groups };
        Some(self.answers.iter().map(|line| line.render(&question).ok_or(Code::ServerFailure)).collect())
    }
}
