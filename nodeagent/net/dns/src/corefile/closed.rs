//! Finds the names that an entry is about, if it cannot be served. They must not go to an outside resolver. No I/O.
//!
//! What stands for all names is left out, or one mistake would end all forwarding on every node.

use std::net::IpAddr;

use super::syntax::Directive;
use super::{REGEXES_MAX, TUNING, name, rewrite_pattern, rewrite_words, zones};
use crate::rules::{Pattern, regex};

/// A pattern that matches one of these is taken to match all names.
const ARBITRARY_NAMES: [&str; 3] = ["qz.invalid.", "qz.qz.invalid.", "qz.qz.qz.qz.invalid."];
/// In one entry. Only lists of networks can give more, and those beyond it are left out.
const NAMES_MAX: usize = 1 << 18;

#[derive(Default)]
struct Names {
    all: Vec<Pattern>,
    regexes: usize,
}

impl Names {
    /// Adds the words that are domains, whatever their scheme and port.
    fn domains(&mut self, words: &[&str]) {
        for word in words.iter().flat_map(|word| word.split(',')) {
            let word =
                word.split_once("://").map_or(word, |(_, rest)| rest).trim_start_matches("*.").trim_end_matches('{');
            let word = word.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(word, |it| it.0);
            if word.parse::<IpAddr>().is_err() && self.all.len() < NAMES_MAX {
                let domains = zones(&[word]).unwrap_or_default().into_iter().filter(|domain| !domain.is_empty());
                self.all.extend(domains.map(|domain| Pattern::Domain(domain + ".")));
            }
        }
    }

    fn pattern(&mut self, pattern: Pattern) {
        if !ARBITRARY_NAMES.iter().any(|name| pattern.matches(name)) {
            self.all.push(pattern);
        }
    }

    /// Of an expression that cannot be used, the literal domain at its end counts, unless that is a top-level one.
    fn regex(&mut self, text: &str) {
        self.regexes += 1;
        if let Some(compiled) = (self.regexes <= REGEXES_MAX).then(|| regex(text).ok()).flatten() {
            return self.pattern(Pattern::Regex(compiled));
        }
        let plain = text.replace("\\.", ".").replace("[.]", ".");
        let labels = plain.trim_end_matches(['$', '.']).rsplit('.').take_while(|label| name(label).is_ok());
        let mut labels = Vec::from_iter(labels);
        labels.reverse();
        if labels.len() > 1 {
            self.domains(&[&labels.join(".")]);
        }
    }

    fn plugin(&mut self, plugin: &Directive) {
        let lines = || plugin.children().iter().map(Directive::words);
        match &plugin.words()[..] {
            ["forward", arguments @ ..] => self.domains(arguments.get(..1).unwrap_or_default()),
            ["hosts", arguments @ ..] => {
                self.domains(arguments.get(1..).unwrap_or_default());
                let hosts = lines().filter(|line| !["fallthrough", "ttl", "reload"].contains(&line[0]));
                hosts.for_each(|line| self.domains(&line[1..]));
            }
            ["rewrite", ..] => match &rewrite_words(plugin).0[..] {
                ["name", "regex", from, ..] => self.regex(from),
                ["name", arguments @ ..] => rewrite_pattern(arguments).into_iter().for_each(|it| self.pattern(it.0)),
                _ => {}
            },
            ["template", arguments @ ..] => {
                let own = arguments.get(2..).unwrap_or_default();
                let patterns =
                    Vec::from_iter(lines().filter(|line| line[0] == "match").flat_map(|line| line.into_iter().skip(1)));
                self.domains(own);
                if own.is_empty() || own.contains(&".") {
                    patterns.into_iter().for_each(|pattern| self.regex(pattern));
                }
            }
            [first, ..] if TUNING.split(' ').any(|it| it == *first) => {}
            // A server block in the wrong place begins with its domain.
            words @ [first, ..] => self.domains(&words[usize::from(!first.contains('.'))..]),
            [] => {}
        }
    }
}

/// `blocks` are the entry's outermost directives.
pub(super) fn names(blocks: &[Directive]) -> Vec<Pattern> {
    let mut names = Names::default();
    for block in blocks {
        match block.block {
            Some(_) => names.domains(&block.words()),
            None => names.plugin(block),
        }
        block.children().iter().for_each(|plugin| names.plugin(plugin));
    }
    names.all
}
