//! The framing of DNS messages (RFC 1035, RFC 6891): header, question, record boundaries and the OPT record.
//!
//! simple-dns encodes our records. Framing is done here because a forwarder must pass on types that no codec knows, unchanged,
//! and because a stored [`Response`] is then sent by copying it.

pub(crate) const A: u16 = 1;
pub(crate) const NS: u16 = 2;
pub(crate) const CNAME: u16 = 5;
pub(crate) const SOA: u16 = 6;
pub(crate) const PTR: u16 = 12;
pub(crate) const TXT: u16 = 16;
pub(crate) const AAAA: u16 = 28;
pub(crate) const SRV: u16 = 33;
pub(crate) const ANY: u16 = 255;
const OPT: u16 = 41;
const IXFR: u16 = 251;
const AXFR: u16 = 252;
const CLASS_IN: u16 = 1;

const HEADER: usize = 12;
const OPT_SIZE: usize = 11;
const NAME_MAX: usize = 255;
/// The largest UDP message that we send or request. It is not fragmented on any usual link.
const UDP_MAX: u16 = 1232;

const IS_RESPONSE: u16 = 0x8000;
const OPCODE: u16 = 0x7800;
const AUTHORITATIVE: u16 = 0x0400;
const TRUNCATED: u16 = 0x0200;
const RECURSION_DESIRED: u16 = 0x0100;
const RECURSION_AVAILABLE: u16 = 0x0080;
const CHECKING_DISABLED: u16 = 0x0010;
const RCODE: u16 = 0x000f;

/// The type of records with this name, in any case.
pub(crate) fn kind_of(name: &str) -> Option<u16> {
    let common = [("A", A), ("NS", NS), ("CNAME", CNAME), ("SOA", SOA), ("PTR", PTR), ("TXT", TXT), ("AAAA", AAAA)];
    let others = [("SRV", SRV), ("ANY", ANY), ("MX", 15), ("SVCB", 64), ("HTTPS", 65), ("CAA", 257)];
    common.into_iter().chain(others).find(|(each, _)| each.eq_ignore_ascii_case(name)).map(|(_, kind)| kind)
}

/// Response codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    NoError = 0,
    FormatError = 1,
    ServerFailure = 2,
    NameError = 3,
    NotImplemented = 4,
    Refused = 5,
    BadVersion = 16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().map(|word| u16::from_be_bytes(*word))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|word| u32::from_be_bytes(*word))
}

fn put(out: &mut Vec<u8>, words: &[u16]) {
    words.iter().for_each(|word| out.extend_from_slice(&word.to_be_bytes()));
}

fn put_opt(out: &mut Vec<u8>, code: Code, dnssec: bool) {
    out.push(0);
    put(out, &[OPT, UDP_MAX, (code as u16 >> 4) << 8, u16::from(dnssec) << 15, 0]);
}

/// The end of the name at `start`. A compression pointer ends a name, and is not followed.
fn name_end(message: &[u8], start: usize, allow_pointer: bool) -> Option<usize> {
    let mut at = start;
    while at - start < NAME_MAX {
        match *message.get(at)? {
            0 => return Some(at + 1),
            length @ 1..64 => at += 1 + usize::from(length),
            0xc0.. if allow_pointer => return Some(at + 2),
            _ => return None,
        }
    }
    None
}

/// The end of the question of a message that has exactly one.
fn question_end(message: &[u8]) -> Option<usize> {
    let end = name_end(message, HEADER, false)? + 4;
    (u16_at(message, 4)? == 1 && end <= message.len()).then_some(end)
}

/// The position and fixed fields of a resource record.
#[derive(Clone, Copy, Debug)]
struct Frame {
    kind: u16,
    class: u16,
    ttl: u32,
    ttl_at: usize,
    end: usize,
}

fn frame(message: &[u8], start: usize) -> Option<Frame> {
    let at = name_end(message, start, true)?;
    let end = at + 10 + usize::from(u16_at(message, at + 8)?);
    let (kind, class, ttl) = (u16_at(message, at)?, u16_at(message, at + 2)?, u32_at(message, at + 4)?);
    (end <= message.len()).then_some(Frame { kind, class, ttl, ttl_at: at + 4, end })
}

/// The numbers of answer, authority and additional records.
fn counts(message: &[u8]) -> Option<[usize; 3]> {
    Some([u16_at(message, 6)?, u16_at(message, 8)?, u16_at(message, 10)?].map(usize::from))
}

/// A lowercase question with the flags that change its response; the key of caches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Question {
    bytes: Vec<u8>,
    dnssec: bool,
    checking_disabled: bool,
}

impl Question {
    /// A question about a name that [`is_valid_name`].
    pub(crate) fn new(name: &str, kind: u16) -> Question {
        let mut bytes = Vec::new();
        for label in name.split('.').chain([""]) {
            bytes.push(label.len() as u8);
            bytes.extend_from_slice(label.as_bytes());
        }
        put(&mut bytes, &[kind, CLASS_IN]);
        Question { bytes, ..Question::default() }
    }

    pub(crate) fn kind(&self) -> u16 {
        u16_at(&self.bytes, self.bytes.len().saturating_sub(4)).unwrap_or_default()
    }

    /// The name without its final dot. A byte that no cluster name has, such as a dot inside a label, becomes `?`.
    pub(crate) fn name(&self) -> String {
        let (mut name, mut rest) = (String::with_capacity(self.bytes.len()), self.bytes.as_slice());
        while let [length @ 1..=63, tail @ ..] = rest
            && let Some((label, tail)) = tail.split_at_checked(usize::from(*length))
        {
            name.extend(label.iter().map(|&byte| if is_name_byte(byte) { char::from(byte) } else { '?' }));
            name.push('.');
            rest = tail;
        }
        name.pop();
        name
    }

    /// A recursive query.
    pub(crate) fn to_query(&self, id: u16, edns: bool) -> Vec<u8> {
        let flags = RECURSION_DESIRED | if self.checking_disabled { CHECKING_DISABLED } else { 0 };
        let mut out = Vec::with_capacity(HEADER + self.bytes.len() + OPT_SIZE);
        put(&mut out, &[id, flags, 1, 0, 0, edns.into()]);
        out.extend_from_slice(&self.bytes);
        if edns {
            put_opt(&mut out, Code::NoError, self.dnssec);
        }
        out
    }

    /// Whether `message` responds to this question under this id. A FORMERR need not repeat the question.
    pub(crate) fn is_answered_by(&self, id: u16, message: &[u8]) -> bool {
        let name = self.bytes.len() - 4;
        let repeats = message.get(HEADER..HEADER + self.bytes.len()).is_some_and(|echo| {
            echo[..name].eq_ignore_ascii_case(&self.bytes[..name]) && echo[name..] == self.bytes[name..]
        });
        u16_at(message, 0) == Some(id) && flags(message) & IS_RESPONSE != 0 && (repeats || is_format_error(message))
    }
}

fn is_name_byte(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_')
}

/// Whether a lowercase name without a final dot can be encoded.
pub(crate) fn is_valid_name(name: &str) -> bool {
    name.len() <= NAME_MAX - 2
        && name.split('.').all(|label| (1..64).contains(&label.len()) && label.bytes().all(is_name_byte))
}

fn flags(message: &[u8]) -> u16 {
    u16_at(message, 2).unwrap_or_default()
}

pub(crate) fn is_truncated(message: &[u8]) -> bool {
    flags(message) & TRUNCATED != 0
}

pub(crate) fn is_format_error(message: &[u8]) -> bool {
    flags(message) & RCODE == Code::FormatError as u16
}

/// A client's query, as far as it could be parsed.
#[derive(Debug)]
pub(crate) struct Query<'a> {
    id: u16,
    flags: u16,
    /// In the client's case. Empty if malformed.
    question: &'a [u8],
    opt: Option<Frame>,
    /// The size of the largest response that the client takes.
    pub(crate) limit: usize,
    /// Why the query must be rejected.
    pub(crate) problem: Option<Code>,
}

impl<'a> Query<'a> {
    /// `None` for what gets no response: a fragment of a header, or a response.
    pub(crate) fn parse(message: &'a [u8], transport: Transport) -> Option<Query<'a>> {
        let (id, flags, counts) = (u16_at(message, 0)?, flags(message), counts(message)?);
        if flags & IS_RESPONSE != 0 {
            return None;
        }
        let mut query = Query { id, flags, question: &[], opt: None, limit: 512, problem: None };
        let is_well_formed = query.read(message, counts).is_some();
        query.limit = match transport {
            Transport::Udp => query.opt.map_or(512, |opt| opt.class.clamp(512, UDP_MAX)).into(),
            Transport::Tcp => u16::MAX.into(),
        };
        let field = |from_end| u16_at(query.question, query.question.len().saturating_sub(from_end));
        query.problem = if flags & OPCODE != 0 {
            Some(Code::NotImplemented)
        } else if !is_well_formed {
            Some(Code::FormatError)
        } else if query.opt.is_some_and(|opt| opt.ttl & 0x00ff_0000 != 0) {
            Some(Code::BadVersion)
        } else {
            (field(2) != Some(CLASS_IN) || matches!(field(4), Some(AXFR | IXFR))).then_some(Code::Refused)
        };
        Some(query)
    }

    fn read(&mut self, message: &'a [u8], counts: [usize; 3]) -> Option<()> {
        let mut at = question_end(message)?;
        self.question = &message[HEADER..at];
        for _ in 0..counts.iter().sum::<usize>() {
            let record = frame(message, at)?;
            if record.kind == OPT && self.opt.replace(record).is_some() {
                return None;
            }
            at = record.end;
        }
        Some(())
    }

    fn wants_dnssec(&self) -> bool {
        self.opt.is_some_and(|opt| opt.ttl & 0x8000 != 0)
    }

    /// Overwrites `into`, whose allocation is reused.
    pub(crate) fn copy_question(&self, into: &mut Question) {
        into.bytes.clear();
        into.bytes.extend_from_slice(self.question);
        into.bytes[..self.question.len().saturating_sub(4)].make_ascii_lowercase();
        into.dnssec = self.wants_dnssec();
        into.checking_disabled = self.flags & CHECKING_DISABLED != 0;
    }

    fn begin(&self, flags: u16, counts: [usize; 3], out: &mut Vec<u8>) {
        let echoed = self.flags & (OPCODE | RECURSION_DESIRED | CHECKING_DISABLED);
        let [answers, authorities, additional] = counts.map(|count| count as u16);
        out.clear();
        put(out, &[self.id, IS_RESPONSE | RECURSION_AVAILABLE | echoed | flags, (!self.question.is_empty()).into()]);
        put(out, &[answers, authorities, additional + u16::from(self.opt.is_some())]);
        out.extend_from_slice(self.question);
    }

    fn finish(&self, code: Code, out: &mut Vec<u8>) {
        if self.opt.is_some() {
            put_opt(out, code, self.wants_dnssec());
        }
    }

    /// Writes a response without records.
    pub(crate) fn reject(&self, code: Code, out: &mut Vec<u8>) {
        self.begin(code as u16 & RCODE, [0; 3], out);
        self.finish(code, out);
    }

    /// Writes `response`, which must be to the same question, with `age` seconds taken off each TTL. Records that do not fit
    /// are left out, and TC is set unless they are all additional.
    pub(crate) fn respond(&self, response: &Response, age: u32, out: &mut Vec<u8>) {
        let space = self.limit - if self.opt.is_some() { OPT_SIZE } else { 0 };
        let records = &response.records[..response.records.partition_point(|record| record.end <= space)];
        let answers = response.answers.min(records.len());
        let authorities = response.authorities.min(records.len() - answers);
        let truncated = if records.len() < response.answers + response.authorities { TRUNCATED } else { 0 };
        let flags = flags(&response.bytes) & (AUTHORITATIVE | RCODE) | truncated;
        self.begin(flags, [answers, authorities, records.len() - answers - authorities], out);
        if let Some(last) = records.last() {
            out.extend_from_slice(&response.bytes[out.len()..last.end]);
        }
        for record in records {
            out[record.ttl_at..][..4].copy_from_slice(&record.ttl.saturating_sub(age).to_be_bytes());
        }
        self.finish(Code::NoError, out);
    }
}

/// An encoded response without its OPT record, which can be sent to any client that has the same question.
#[derive(Debug)]
pub(crate) struct Response {
    bytes: Vec<u8>,
    records: Vec<Frame>,
    answers: usize,
    authorities: usize,
}

impl Response {
    /// `None` if the message is malformed, or reports another error than NXDOMAIN.
    pub(crate) fn parse(bytes: Vec<u8>) -> Option<Response> {
        let [answers, authorities, additional] = counts(&bytes)?;
        let (mut at, mut records) = (question_end(&bytes)?, Vec::new());
        for index in 0..answers + authorities + additional {
            let mut record = frame(&bytes, at)?;
            if record.kind == OPT {
                if index < answers + authorities || record.ttl >> 24 != 0 {
                    return None;
                }
                // Compression pointers in later records would be wrong without it.
                break;
            }
            // RFC 2181, section 8; RFC 2308, section 5.
            record.ttl = if record.ttl >> 31 == 0 { record.ttl } else { 0 };
            if record.kind == SOA && index >= answers {
                record.ttl = record.ttl.min(u32_at(&bytes, record.end - 4)?);
            }
            records.push(record);
            at = record.end;
        }
        let is_usable = [Code::NoError as u16, Code::NameError as u16].contains(&(flags(&bytes) & RCODE));
        is_usable.then_some(Response { bytes, records, answers, authorities })
    }

    /// Clears the AA flag, for a response that is not our own.
    pub(crate) fn without_authority(mut self) -> Response {
        self.bytes[2] &= !AUTHORITATIVE.to_be_bytes()[0];
        self
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// For how many seconds it may be cached. A negative response needs an SOA record for that.
    pub(crate) fn lifetime(&self) -> u32 {
        let is_positive = self.answers > 0 && flags(&self.bytes) & RCODE == 0;
        let is_cacheable = is_positive || self.records.iter().any(|record| record.kind == SOA);
        self.records.iter().map(|record| record.ttl).min().filter(|_| is_cacheable).unwrap_or(0)
    }
}
