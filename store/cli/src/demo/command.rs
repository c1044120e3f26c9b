//! What can be typed at the prompt, and its grammar.
//!
//! Pure: names are checked against the cluster by whoever carries a command out.

/// One typed line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Status,
    Kill(Vec<String>),
    Restart(Vec<String>),
    Pause(Vec<String>),
    Resume(Vec<String>),
    Partition(Vec<Vec<String>>),
    Heal,
    Workload(bool),
    Failover,
    Help,
    Quit,
}

/// Each command's example, its effect, and what Kubernetes adds to that. A row without an effect is only for Kubernetes.
const HELP: [[&str; 3]; 12] = [
    ["status", "members and whether writes can succeed", "; components and their leaders; nodes; pods"],
    [
        "kill n2",
        "kill -9; `kill leader` kills the store's leader",
        "; a1, a2 are apiservers, c1, c2 controllers, s1, s2 schedulers, w1, w2, w3 node agents",
    ],
    ["restart n2", "start it again on its data, killing it first if it runs", "; a node's containers keep running"],
    ["pause n1", "suspend its process (SIGSTOP); its connections stay open", ""],
    ["resume n1", "continue it (SIGCONT)", ""],
    [
        "partition n1 | n2 n3",
        "cut the links between groups of members (unnamed members form one more); replaces an earlier partition; \
         clients reach all",
        "",
    ],
    [
        "partition w1",
        "",
        "cut any component off from the rest; `partition c1 | a1` cuts only the links between the groups",
    ],
    ["heal", "restore all links", ""],
    ["workload on | off", "writers on every member: writes/s, failures, the longest gap, the leader", ""],
    ["failover", "kill the store's leader under writes to the other members, count the failures, and restart it", ""],
    ["help", "show this list", ""],
    ["quit", "stop everything and clean up (also Ctrl-C)", ""],
];

/// Each command's example and effect.
pub(crate) fn help(has_kubernetes: bool) -> Vec<(&'static str, String)> {
    let row = |[example, effect, more]: [&'static str; 3]| {
        (example, if has_kubernetes { format!("{effect}{more}") } else { effect.to_owned() })
    };
    HELP.into_iter().map(row).filter(|(_, effect)| !effect.is_empty()).collect()
}

/// The rows of [`help`] in two columns.
pub(crate) fn help_page(has_kubernetes: bool) -> String {
    let lines: Vec<_> =
        help(has_kubernetes).iter().map(|(example, effect)| format!("  {example:24}{effect}")).collect();
    crate::help::wrap(&lines.join("\n"))
}

/// Reads one line; `None` when it is blank or a comment.
///
/// # Errors
/// A sentence for the person who typed it.
pub(crate) fn parse(line: &str) -> Result<Option<Command>, String> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let rest = rest.trim();
    let alone = |command| if rest.is_empty() { Ok(command) } else { Err(format!("{word} takes no arguments")) };
    let command = match word {
        "status" => alone(Command::Status)?,
        "kill" => Command::Kill(members(word, rest)?),
        "restart" => Command::Restart(members(word, rest)?),
        "pause" => Command::Pause(members(word, rest)?),
        "resume" => Command::Resume(members(word, rest)?),
        "partition" => Command::Partition(groups(rest)?),
        "heal" => alone(Command::Heal)?,
        "workload" => match rest {
            "on" => Command::Workload(true),
            "off" => Command::Workload(false),
            _ => return Err("workload takes `on` or `off`".to_owned()),
        },
        "failover" => alone(Command::Failover)?,
        "help" | "?" => alone(Command::Help)?,
        "quit" | "exit" => alone(Command::Quit)?,
        _ => return Err(format!("no command {word:?}; `help` lists them")),
    };
    Ok(Some(command))
}

/// The start of the word that is being typed at the end of `line`, and what it may become.
pub(crate) fn complete(line: &str, names: &[String]) -> (usize, Vec<String>) {
    let start = line.rfind([' ', '|']).map_or(0, |separator| separator + 1);
    let names = names.iter().map(String::as_str);
    let mut words: Vec<&str> = match line[..start].split_whitespace().next() {
        None => HELP.iter().filter_map(|[example, ..]| example.split(' ').next()).collect(),
        Some("kill" | "restart" | "pause" | "resume") => names.chain(["leader"]).collect(),
        Some("partition") => names.collect(),
        Some("workload") => vec!["on", "off"],
        Some(_) => Vec::new(),
    };
    words.dedup();
    (start, words.into_iter().filter(|word| word.starts_with(&line[start..])).map(|word| format!("{word} ")).collect())
}

fn members(word: &str, rest: &str) -> Result<Vec<String>, String> {
    let names: Vec<_> = rest.split_whitespace().map(str::to_owned).collect();
    if names.is_empty() { Err(format!("{word} needs a name, as in `{word} n1`")) } else { Ok(names) }
}

/// Members that are not named form one more group.
fn groups(rest: &str) -> Result<Vec<Vec<String>>, String> {
    let groups: Vec<Vec<String>> =
        rest.split('|').map(|group| group.split_whitespace().map(str::to_owned).collect()).collect();
    if groups.iter().any(Vec::is_empty) {
        return Err("partition needs groups of names, as in `partition n1 | n2 n3`".to_owned());
    }
    let mut names: Vec<_> = groups.iter().flatten().collect();
    names.sort_unstable();
    if let Some(twice) = names.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(format!("{} cannot be in two groups", twice[0]));
    }
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(all: &[&str]) -> Vec<String> {
        all.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn every_command_of_the_help_text_is_understood() {
        for (line, command) in [
            ("status", Command::Status),
            ("kill n2", Command::Kill(names(&["n2"]))),
            ("  kill   n1 n2 ", Command::Kill(names(&["n1", "n2"]))),
            ("restart n2", Command::Restart(names(&["n2"]))),
            ("pause n1", Command::Pause(names(&["n1"]))),
            ("resume n1", Command::Resume(names(&["n1"]))),
            ("partition n1 | n2 n3", Command::Partition(vec![names(&["n1"]), names(&["n2", "n3"])])),
            ("partition n1|n2 n3", Command::Partition(vec![names(&["n1"]), names(&["n2", "n3"])])),
            ("partition n1", Command::Partition(vec![names(&["n1"])])),
            ("heal", Command::Heal),
            ("workload on", Command::Workload(true)),
            ("workload off", Command::Workload(false)),
            ("failover", Command::Failover),
            ("help", Command::Help),
            ("quit", Command::Quit),
        ] {
            assert_eq!(parse(line), Ok(Some(command)), "{line}");
        }
        assert_eq!(parse(" "), Ok(None));
        assert_eq!(parse("# then"), Ok(None));
    }

    #[test]
    fn the_help_names_kubernetes_only_where_it_runs() {
        let text = |has_kubernetes| format!("{:?}", help(has_kubernetes));
        for word in ["w1", "apiservers", "pods"] {
            assert!(text(true).contains(word) && !text(false).contains(word), "{word}");
        }
    }

    #[test]
    fn the_help_fits_in_100_columns() {
        for page in [false, true].map(help_page) {
            assert!(page.lines().all(|line| line.starts_with("  ") && line.len() <= 100), "{page}");
        }
    }

    #[test]
    fn commands_and_their_arguments_are_completed() {
        let all = names(&["n1", "w1", "w2"]);
        assert_eq!(complete("pa", &all), (0, names(&["pause ", "partition "])));
        assert_eq!(complete("kill n1 w", &all), (8, names(&["w1 ", "w2 "])));
        assert_eq!(complete("partition w1|n", &all), (13, names(&["n1 "])));
        assert_eq!(complete("workload of", &all), (9, names(&["off "])));
        assert_eq!(complete("status ", &all), (7, Vec::new()));
    }

    #[test]
    fn what_is_not_understood_says_what_would_be() {
        for (line, hint) in [
            ("kil n1", "`help`"),
            ("kill", "kill n1"),
            ("status n1", "no arguments"),
            ("partition", "n1 | n2 n3"),
            ("partition n1 |", "n1 | n2 n3"),
            ("partition n1 | n1 n2", "n1 cannot be in two groups"),
            ("workload", "`on` or `off`"),
        ] {
            let error = parse(line).expect_err(line);
            assert!(error.contains(hint), "{line}: {error}");
        }
    }
}
