//! Reads the parts of a Corefile that k3s keeps in `coredns-custom`. No I/O.
//!
//! Source: CoreDNS's manual of the Corefile, and of the plugins `forward`, `hosts`, `rewrite` and `template`.

mod closed;
mod forward;
mod syntax;

use std::net::IpAddr;

use ipnet::IpNet;

use self::syntax::Directive;
use crate::records::{Record, reverse_name};
use crate::rules::{Pattern, Rewrite, Rules, regex};
use crate::stubs::{Destination, Stub};
use crate::template::{Line, Template};
use crate::wire::{self, Code, is_valid_name};

/// In one entry.
const DOMAINS_MAX: usize = 1_024;
/// Of the rewrites and the templates' patterns in one entry, which are tried in turn for each query.
const RULES_MAX: usize = 1_024;
/// Of the regular expressions among them.
const REGEXES_MAX: usize = 128;
/// Plugins that do not change which address a name has.
const TUNING: &str = "bufsize cache cancel debug errors health loadbalance log loop metadata minimal nsid pprof \
    prometheus ready reload";

/// What an entry asks for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snippet {
    pub(crate) stubs: Vec<Stub>,
    pub(crate) records: Vec<(String, Record)>,
    pub(crate) rules: Rules,
    regexes: usize,
}

/// An entry that cannot be served.
#[derive(Debug)]
pub(crate) struct Invalid {
    pub(crate) message: String,
    /// The names that it is about, as far as they can be told. They never include all names.
    pub(crate) names: Vec<Pattern>,
}

type Result<T> = std::result::Result<T, String>;

fn name(text: &str) -> Result<String> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    if is_valid_name(&name) { Ok(name) } else { Err(format!("{text:?} is not a DNS name")) }
}

/// The reverse zones that together are a network. Each has a whole number of octets, or for IPv6 of nibbles.
fn reverse_zones(network: IpNet) -> Vec<String> {
    let step = if network.addr().is_ipv4() { 8 } else { 4 };
    let length = network.prefix_len().next_multiple_of(step);
    let host_labels = usize::from((network.max_prefix_len() - length) / step);
    let zone = |subnet: IpNet| reverse_name(subnet.addr()).splitn(host_labels + 1, '.').last().map(str::to_owned);
    network.trunc().subnets(length).into_iter().flatten().filter_map(zone).collect()
}

/// The domains that some words stand for. The root is the empty string.
fn zones(words: &[&str]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for word in words.iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty()) {
        match word.trim_start_matches("dns://").trim_end_matches(":53") {
            "." => all.push(String::new()),
            other => all.extend(other.parse().map(reverse_zones).or_else(|_| name(other).map(|it| vec![it]))?),
        }
        if all.len() > DOMAINS_MAX {
            return Err(format!("the limit is {DOMAINS_MAX} domains"));
        }
    }
    Ok(all)
}

/// Adds the line to an error of `read`.
fn at<T>(directive: &Directive, read: impl FnOnce(&[&str]) -> Result<T>) -> Result<T> {
    let locate =
        |error: String| if error.starts_with("line ") { error } else { format!("line {}: {error}", directive.line) };
    read(&directive.words()).map_err(locate)
}

fn unsupported<T>(words: &[&str]) -> Result<T> {
    Err(format!("{:?} is not supported", words.join(" ")))
}

/// Parses one entry of the ConfigMap. `*.server` has server blocks, and `*.override` the content of the root's block.
pub(crate) fn parse(key: &str, text: &str) -> std::result::Result<Snippet, Invalid> {
    let (directives, error) = syntax::parse(text);
    let blocks = match key.rsplit_once('.') {
        Some((_, "server")) => directives,
        Some((_, "override")) => vec![Directive { line: 1, words: vec![".".into()], block: Some(directives) }],
        _ => {
            let blocks = Vec::from_iter(directives.into_iter().filter(|it| it.block.is_some()));
            let message = "the key must end in .server or .override".into();
            return Err(Invalid { message, names: closed::names(&blocks) });
        }
    };
    let mut snippet = Snippet::default();
    match error.map_or_else(|| blocks.iter().try_for_each(|block| snippet.server(block)), Err) {
        Ok(()) => Ok(snippet),
        Err(message) => Err(Invalid { message, names: closed::names(&blocks) }),
    }
}

fn is_host(line: &Directive) -> bool {
    line.words[0].parse::<std::net::IpAddr>().is_ok()
}

/// The words of a `rewrite` after its mode, with those of its block, and whether it is the last to apply.
fn rewrite_words(directive: &Directive) -> (Vec<&str>, bool) {
    let mut words = directive.words().split_off(1);
    let is_final = words.first() != Some(&"continue");
    if matches!(words.first(), Some(&("stop" | "continue"))) {
        words.remove(0);
    }
    words.extend(directive.children().iter().flat_map(Directive::words));
    (words, is_final)
}

/// The pattern at the start of the arguments of `rewrite name`, and the arguments after it.
fn rewrite_pattern<'w>(words: &'w [&'w str]) -> Result<(Pattern, &'w [&'w str])> {
    let dotted = |text: &str| format!("{}.", text.trim_end_matches('.').to_ascii_lowercase());
    Ok(match words {
        ["regex", from, rest @ ..] => (Pattern::Regex(regex(from)?), rest),
        ["prefix", from, rest @ ..] => (Pattern::Prefix(dotted(from)), rest),
        ["suffix", from, rest @ ..] => (Pattern::Suffix(dotted(from)), rest),
        ["substring", from, rest @ ..] => (Pattern::Substring(dotted(from)), rest),
        ["exact", from, rest @ ..] | [from, rest @ ..] => (Pattern::Exact(dotted(&name(from)?)), rest),
        [] => return Err("the name to rewrite is missing".into()),
    })
}

impl Snippet {
    fn server(&mut self, block: &Directive) -> Result<()> {
        let zones = at(block, |words| match block.block {
            Some(_) => zones(words),
            None => Err("expected a domain and {".into()),
        })?;
        for plugin in block.children() {
            at(plugin, |words| {
                match words {
                    ["forward", from, to @ ..] => self.stubs.push(forward::read(from, to, plugin.children(), &zones)?),
                    ["hosts", file, ..] if !plugin.children().iter().any(is_host) => {
                        return Err(format!("the file {file} cannot be read; list its hosts in the block"));
                    }
                    ["hosts", ..] => plugin.children().iter().try_for_each(|line| at(line, |it| self.host(it)))?,
                    ["rewrite", ..] => self.rewrite(plugin, &zones)?,
                    ["template", class, kind, own @ ..] => {
                        self.template(class, kind, own, plugin.children(), &zones)?
                    }
                    [first, ..] if TUNING.split(' ').any(|it| it == *first) => {}
                    _ => return unsupported(words),
                }
                self.check_limits()
            })?;
        }
        // What these plugins pass on gets no further than its block.
        let has = |name: &str| block.children().iter().any(|plugin| plugin.words[0] == name);
        let closed = zones.iter().filter(|zone| !zone.is_empty() && (has("forward") || has("template")));
        self.stubs.extend(closed.map(|zone| Stub {
            domains: vec![zone.clone()],
            except: Vec::new(),
            to: Destination::Nowhere,
        }));
        self.rules.servers.extend(zones);
        at(block, |_| self.check_limits())
    }

    fn check_limits(&self) -> Result<()> {
        let forwards = self.stubs.iter().filter(|stub| !matches!(stub.to, Destination::Nowhere));
        if forwards.map(|stub| stub.domains.len()).sum::<usize>().max(self.rules.servers.len()) > DOMAINS_MAX {
            return Err(format!("the limit is {DOMAINS_MAX} domains"));
        }
        if self.rules.rewrites.len() + self.rules.templates.len() > RULES_MAX || self.regexes > REGEXES_MAX {
            return Err(format!(
                "the limit is {RULES_MAX} rewrites and templates, with {REGEXES_MAX} regular expressions"
            ));
        }
        Ok(())
    }

    fn host(&mut self, words: &[&str]) -> Result<()> {
        match words {
            ["fallthrough" | "ttl" | "reload" | "no_reverse", ..] => {}
            [address, names @ ..] if !names.is_empty() => {
                let address: IpAddr = address.parse().map_err(|_| format!("{address:?} is not an IP address"))?;
                for each in names {
                    self.records.push((name(each)?, Record::Address(address)));
                    self.records.push((reverse_name(address), Record::Pointer(name(each)?)));
                }
            }
            _ => return unsupported(words),
        }
        Ok(())
    }

    fn rewrite(&mut self, plugin: &Directive, zones: &[String]) -> Result<()> {
        let (words, is_final) = rewrite_words(plugin);
        let ["name", arguments @ ..] = &words[..] else { return Err("only names can be rewritten".into()) };
        let (pattern, [to, answers @ ..]) = rewrite_pattern(arguments)? else {
            return Err("the new name is missing".into());
        };
        // The response has the name that the client asked for in any case.
        if !matches!(answers, [] | ["answer", "auto"] | ["answer", "name", _, _]) {
            return unsupported(answers);
        }
        let to = if matches!(pattern, Pattern::Exact(_)) {
            name(to)?
        } else {
            to.trim_end_matches('.').to_ascii_lowercase()
        };
        self.regexes += usize::from(matches!(pattern, Pattern::Regex(_)));
        self.rules.rewrites.push(Rewrite { servers: zones.into(), pattern, to: to + ".", is_final });
        Ok(())
    }

    fn template(
        &mut self,
        class: &str,
        kind: &str,
        own: &[&str],
        options: &[Directive],
        servers: &[String],
    ) -> Result<()> {
        let mut template = Template {
            servers: servers.into(),
            zones: if own.is_empty() { servers.into() } else { zones(own)? },
            kind: wire::kind_of(kind).ok_or_else(|| format!("the type {kind:?} is not supported"))?,
            patterns: Vec::new(),
            code: Code::NoError,
            answers: Vec::new(),
            falls_through: Vec::new(),
        };
        for option in options {
            at(option, |words| {
                match words {
                    ["match", patterns @ ..] => {
                        self.regexes += patterns.len();
                        self.check_limits()?;
                        template.patterns.extend(patterns.iter().map(|it| regex(it)).collect::<Result<Vec<_>>>()?);
                    }
                    ["answer", lines @ ..] => {
                        template.answers.extend(lines.iter().map(|it| Line::parse(it)).collect::<Result<Vec<_>>>()?);
                    }
                    ["rcode", "NOERROR"] => template.code = Code::NoError,
                    ["rcode", "NXDOMAIN"] => template.code = Code::NameError,
                    ["rcode", "SERVFAIL"] => template.code = Code::ServerFailure,
                    ["rcode", "REFUSED"] => template.code = Code::Refused,
                    ["fallthrough"] => template.falls_through = vec![String::new()],
                    ["fallthrough", domains @ ..] => template.falls_through = zones(domains)?,
                    ["authority" | "additional" | "ederror" | "upstream", ..] => {}
                    _ => return unsupported(words),
                }
                Ok(())
            })?;
        }
        // No other class is served.
        if ["IN", "ANY"].contains(&class) {
            self.rules.templates.push(template);
        }
        Ok(())
    }
}
