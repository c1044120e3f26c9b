//! Matches Go's regular expressions in bounded memory, including long repetitions of Unicode classes.
//!
//! Go matches code points, so `\pL{1,255}` is 255 instructions there. The `regex` crate matches UTF-8 bytes and needs tens of
//! kilobytes for each copy of `\pL`. An expression that is too large for it is compiled for a reduced alphabet: code points that
//! no class or literal of the expression distinguishes form a group, classes keep one member of each group, and the input is
//! mapped to those members before it is searched. ASCII is never mapped, so anchors and `\b` are unaffected.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use regex::{Regex, RegexBuilder};
use regex_automata::meta;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Repetition};

use super::{REPEAT_MAX, said, translate};

/// Expressions up to this size are compiled as they are.
const PLAIN_BYTES_MAX: usize = 1 << 20;
/// The largest automaton for an expression in a CRD or policy. Go's limit for a compiled expression is the same.
const BYTES_MAX: usize = 128 << 20;
/// The largest automaton for an expression that is computed while a request is validated.
const COMPUTED_BYTES_MAX: usize = 10 << 20;
/// Go's limit on the height of the syntax tree.
const HEIGHT_MAX: usize = 1_000;
/// The most steps spent on grouping code points.
const GROUPING_STEPS_MAX: usize = 20_000_000;
/// Compilation recurses over the syntax tree, so it gets a stack that holds [`HEIGHT_MAX`] levels.
const STACK_BYTES: usize = 32 << 20;

const TOO_LARGE: &str = "expression too large";

/// A compiled regular expression in Go's syntax.
#[derive(Debug)]
pub struct Matcher(Engine);

#[derive(Debug)]
enum Engine {
    Plain(Regex),
    Reduced(meta::Regex, Alphabet),
}

impl From<Regex> for Matcher {
    fn from(regex: Regex) -> Matcher {
        Matcher(Engine::Plain(regex))
    }
}

impl Matcher {
    /// Compiles an expression that is written in a CRD or policy.
    ///
    /// # Errors
    /// Go's message for an invalid expression, or that the automaton would exceed 128 MiB.
    pub fn new(pattern: &str) -> Result<Matcher, String> {
        Matcher::within(pattern, BYTES_MAX)
    }

    /// Compiles an expression that comes from the object being validated.
    ///
    /// # Errors
    /// Go's message for an invalid expression, or that the automaton would exceed 10 MiB.
    pub fn computed(pattern: &str) -> Result<Matcher, String> {
        Matcher::within(pattern, COMPUTED_BYTES_MAX)
    }

    fn within(pattern: &str, bytes_max: usize) -> Result<Matcher, String> {
        let translated = translate(pattern)?;
        if let Ok(regex) = RegexBuilder::new(&translated).size_limit(PLAIN_BYTES_MAX).build() {
            return Ok(regex.into());
        }
        let engine = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            let thread = thread.spawn_scoped(scope, || reduced(&translated, bytes_max));
            let thread = thread.map_err(|error| format!("failed to start compiling a regular expression: {error}"))?;
            let engine = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            engine.map_err(|why| said((why, pattern)))
        });
        engine.map(Matcher)
    }

    /// Whether the expression matches anywhere in `text`.
    pub fn is_match(&self, text: &str) -> bool {
        match &self.0 {
            Engine::Plain(regex) => regex.is_match(text),
            Engine::Reduced(regex, alphabet) => regex.is_match(&alphabet.map(text)),
        }
    }

    /// The first `most` matches in `text` that do not overlap.
    pub fn find_all<'t>(&self, text: &'t str, most: usize) -> Vec<&'t str> {
        match &self.0 {
            Engine::Plain(regex) => regex.find_iter(text).take(most).map(|found| found.as_str()).collect(),
            Engine::Reduced(regex, alphabet) => {
                let mapped = alphabet.map(text);
                // The two strings have the same number of code points, but not of bytes.
                let offsets = |text: &str| text.char_indices().map(|(at, _)| at).chain([text.len()]).collect();
                let (from, to): (Vec<usize>, Vec<usize>) = (offsets(&mapped), offsets(text));
                let original = |at: usize| to[from.partition_point(|each| *each < at)];
                let found = regex.find_iter(&mapped).take(most);
                found.map(|found| &text[original(found.start())..original(found.end())]).collect()
            }
        }
    }
}

fn reduced(translated: &str, bytes_max: usize) -> Result<Engine, &'static str> {
    // The parser keeps its stack on the heap, and groups add no level to the tree that it returns.
    let hir = ParserBuilder::new().nest_limit(u32::MAX).build().parse(translated).map_err(|_| TOO_LARGE)?;
    let mut sets = BTreeSet::new();
    collect_sets(&hir, 1, &mut sets)?;
    let alphabet = Alphabet::new(&sets).ok_or(TOO_LARGE)?;
    let members = alphabet.0.iter().map(|(_, member)| ClassUnicodeRange::new(*member, *member));
    let kept = ClassUnicode::new(members.chain([ClassUnicodeRange::new('\0', '\x7f')]));
    // Go rejects nested counts whose product is higher, with which a few characters would claim all of the limit.
    let bytes_max = if copies(&hir) > REPEAT_MAX { COMPUTED_BYTES_MAX } else { bytes_max };
    let config = meta::Config::new().nfa_size_limit(Some(bytes_max)).which_captures(WhichCaptures::Implicit);
    let regex = meta::Builder::new().configure(config).build_from_hir(&restricted(&hir, &kept));
    Ok(Engine::Reduced(regex.map_err(|_| TOO_LARGE)?, alphabet))
}

/// The highest product of nested repetition counts.
fn copies(hir: &Hir) -> u32 {
    let within = hir.kind().subs().iter().map(copies).max().unwrap_or(1);
    match hir.kind() {
        HirKind::Repetition(repetition) => within.saturating_mul(repetition.max.unwrap_or(repetition.min).max(1)),
        _ => within,
    }
}

/// A set of code points, as inclusive ranges.
type Set = Vec<(char, char)>;

/// Collects the sets of code points that an expression distinguishes.
fn collect_sets(hir: &Hir, height: usize, sets: &mut BTreeSet<Set>) -> Result<(), &'static str> {
    if height > HEIGHT_MAX {
        return Err("expression nests too deeply");
    }
    match hir.kind() {
        HirKind::Literal(literal) => {
            sets.extend(String::from_utf8_lossy(&literal.0).chars().map(|each| vec![(each, each)]));
        }
        HirKind::Class(Class::Unicode(class)) => {
            sets.insert(class.iter().map(|range| (range.start(), range.end())).collect());
        }
        _ => {}
    }
    hir.kind().subs().iter().try_for_each(|sub| collect_sets(sub, height + 1, sets))
}

/// The expression with only the `kept` code points in its classes.
fn restricted(hir: &Hir, kept: &ClassUnicode) -> Hir {
    let all = |subs: &[Hir]| subs.iter().map(|sub| restricted(sub, kept)).collect();
    match hir.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            let mut class = class.clone();
            class.intersect(kept);
            Hir::class(Class::Unicode(class))
        }
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => {
            Hir::repetition(Repetition { min: *min, max: *max, greedy: *greedy, sub: restricted(sub, kept).into() })
        }
        HirKind::Concat(subs) => Hir::concat(all(subs)),
        HirKind::Alternation(subs) => Hir::alternation(all(subs)),
        _ => hir.clone(),
    }
}

/// The code points beyond ASCII as sorted intervals: the start of each, and the member that represents its group.
#[derive(Debug)]
struct Alphabet(Vec<(char, char)>);

impl Alphabet {
    /// `None` if it takes more than [`GROUPING_STEPS_MAX`].
    fn new(sets: &BTreeSet<Set>) -> Option<Alphabet> {
        let bounds = sets.iter().flatten().flat_map(|(low, high)| [Some(*low), (*high..=char::MAX).nth(1)]);
        let starts: BTreeSet<char> = bounds.flatten().filter(|start| !start.is_ascii()).chain(['\u{80}']).collect();
        let starts: Vec<char> = starts.into_iter().collect();
        let covered = |(low, high): &(char, char)| -> Range<usize> {
            starts.partition_point(|start| start < low)..starts.partition_point(|start| start <= high)
        };
        if sets.iter().flatten().map(|range| covered(range).len()).sum::<usize>() > GROUPING_STEPS_MAX {
            return None;
        }
        // Each set splits every group into the intervals inside the set and those outside it.
        let (mut groups, mut count) = (vec![0usize; starts.len()], 0);
        for set in sets {
            let mut inside = HashMap::new();
            for at in set.iter().flat_map(&covered) {
                groups[at] = *inside.entry(groups[at]).or_insert_with(|| {
                    count += 1;
                    count
                });
            }
        }
        let mut members = HashMap::new();
        let intervals =
            starts.iter().zip(groups).map(|(start, group)| (*start, *members.entry(group).or_insert(*start)));
        Some(Alphabet(intervals.collect()))
    }

    fn map(&self, text: &str) -> String {
        let member = |each: char| match self.0.partition_point(|(start, _)| *start <= each) {
            0 => each,
            behind => self.0[behind - 1].1,
        };
        text.chars().map(member).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::compile;
    use super::*;

    #[test]
    fn long_repetitions_of_unicode_classes_are_small_and_match() {
        for (pattern, unit, most) in [
            (r"^\pL{1,255}$", "aé世𐐀ж", 51),
            (r"^[\p{L}\p{N}\p{Zs}_.:/=+@-]{0,1000}$", "é٣\u{a0}_", 250),
            (r"^(?i)(\p{Lu}\PL){1,500}$", "ж€", 500),
        ] {
            let matcher = Matcher::new(pattern).unwrap();
            assert!(matcher.is_match(&unit.repeat(most)), "{pattern}");
            assert!(!matcher.is_match(&unit.repeat(most + 1)) && !matcher.is_match("€€"), "{pattern}");
            let Engine::Reduced(regex, _) = &matcher.0 else { panic!("{pattern} is not reduced") };
            assert!(regex.memory_usage() < 1 << 20, "{pattern} takes {} bytes", regex.memory_usage());
        }
    }

    #[test]
    fn reduced_alphabet_finds_the_same_matches() {
        let letters = ['a', 'K', '\u{212a}', '1', ' ', '\n', '\u{80}', 'é', 'É', 'α', 'ω', '世', '\u{e000}', char::MAX];
        let texts: Vec<String> =
            letters.iter().flat_map(|a| letters.iter().map(move |b| format!("{a}{b}é{b}{a}{a}"))).collect();
        for pattern in [
            r"\pL+",
            r"\PL*",
            r"(?i)k|é+",
            r"\p{Greek}[^ω]",
            r"[α-ψ]|世.",
            r"\b\w+\B",
            r"(?m)^.{1,2}?$",
            r"[^\x{80}-\x{D7FF}]\p{Ll}",
            r"\x{10FFFF}|[\x{E000}-\x{10FFFE}]{2}",
        ] {
            let plain = Matcher::from(compile(pattern).unwrap());
            let reduced = Matcher(reduced(&translate(pattern).unwrap(), BYTES_MAX).unwrap());
            for text in &texts {
                assert_eq!(reduced.find_all(text, 9), plain.find_all(text, 9), "{pattern} in {text:?}");
                assert_eq!(reduced.is_match(text), plain.is_match(text), "{pattern} in {text:?}");
            }
        }
    }

    #[test]
    fn nesting_is_limited_as_in_go() {
        let nested = |open: &str, close: &str, count| format!("^{}b{}$", open.repeat(count), close.repeat(count));
        assert!(Matcher::new(&nested("(?:", ")", 5_000)).unwrap().is_match("b"));
        assert!(Matcher::new(&nested("(?:a", ")?", 495)).unwrap().is_match("aaa"));
        assert!(Matcher::new(&nested("(?:a", ")?", 5_000)).unwrap_err().contains("nests too deeply"));
    }

    #[test]
    fn oversized_expressions_are_rejected() {
        assert!(Matcher::new("((a{1000}){1000}){1000}").unwrap_err().contains(TOO_LARGE));
        assert!(Matcher::computed(&"a{1000}".repeat(1_000)).unwrap_err().contains(TOO_LARGE));
        assert!(Matcher::new(&r"\pL".repeat(100_000)).unwrap_err().contains(TOO_LARGE));
    }
}
