//! The groups and the examples in the help of `fairlead`. Those of the store come first, and are shared with the binary `etcd`.

use clap::Command;
use fairlead_store_cli::help::{Example, Group, STORE_EXAMPLES, STORE_GROUPS, lay_out};

const CLUSTER_GROUPS: [Group; 4] = [
    ("Run a Kubernetes cluster", "server agent dev envtest federation"),
    ("Inspect a cluster", "why trace history logs net dashboard"),
    ("Maintain a cluster", "certificate token secrets-encrypt remove-server image stop-pods reset uninstall"),
    (
        "Run a cluster's components separately",
        "components apiserver controllers scheduler nodeagent proxy cloud-controller-manager",
    ),
];

const CLUSTER_EXAMPLES: &[Example] = &[
    ("Inject faults into a Kubernetes control plane, and keep the reports.", "chaos run plane-short --out runs"),
    ("Run only the three members of the store.", "demo --store-only"),
    ("Create a cluster on this machine.", "server"),
    ("Add a server to the cluster at 10.0.0.1.", "server --server https://10.0.0.1:6443 --token-file server-token"),
    ("Add a node to the cluster at 10.0.0.1.", "agent --server https://10.0.0.1:6443 --token-file agent-token"),
    ("Run two nodes until Ctrl-C, and write a kubeconfig for them.", "dev --nodes 2 --kubeconfig dev.kubeconfig"),
    ("Find out why a Deployment is not ready.", "why deployment/web -n example"),
    ("Run a command, wait for its effects, and print them.", "trace -- kubectl apply -f app.yaml"),
    ("Show what followed from the latest change of an object.", "trace deployment/web"),
    ("List the changes of an object, also of a deleted one.", "history configmap/settings"),
    ("Follow the logs of all pods with a label.", "logs -l app=web --tail 20 --follow"),
    ("Print a pod as the apiserver has stored it.", "get /registry/pods/default/web --endpoints http://127.0.0.1:2379"),
    ("Show the cluster of your kubeconfig.", "dashboard"),
    ("Show only a store.", "dashboard --endpoints http://127.0.0.1:2379"),
    ("On a remaining server, remove the server n3.", "remove-server n3"),
    ("List what would be deleted.", "uninstall"),
    ("Delete it.", "uninstall --yes"),
];

/// Adds the groups and the examples to the pages that clap generates.
pub(crate) fn with_help(root: Command) -> Command {
    let groups = [&STORE_GROUPS[..], &CLUSTER_GROUPS[..]].concat();
    lay_out(root, "fairlead", &groups, &[STORE_EXAMPLES, CLUSTER_EXAMPLES].concat())
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::{CommandFactory as _, Parser as _};
    use fairlead_store_cli::help::{WIDTH, explain};

    use super::*;
    use crate::Arguments;

    fn words(args: &str) -> Vec<OsString> {
        std::iter::once("fairlead").chain(args.split_whitespace()).map(OsString::from).collect()
    }

    fn output(args: &str) -> String {
        explain(with_help(Arguments::command()), &words(args)).unwrap().to_string()
    }

    #[test]
    fn first_page_lists_each_visible_command_once_and_the_store_first() {
        let page = output("--help");
        for command in Arguments::command().get_subcommands() {
            let rows = page.matches(&format!("\n  {}  ", command.get_name())).count();
            assert_eq!(rows, usize::from(!command.is_hide_set()), "{}: {page}", command.get_name());
        }
        let rows = ["store", "chaos", "server", "version"].map(|name| page.find(&format!("\n  {name}  ")));
        assert!(rows.is_sorted(), "{page}");
    }

    #[test]
    fn every_example_parses_and_is_on_its_commands_page() {
        let root = Arguments::command();
        for (about, args) in STORE_EXAMPLES.iter().chain(CLUSTER_EXAMPLES) {
            let parsed = Arguments::try_parse_from(words(args));
            assert!(parsed.is_ok(), "{args}: {parsed:?}");
            let (mut command, mut path) = (&root, "help".to_owned());
            for word in args.split_whitespace() {
                let Some(next) = command.find_subcommand(word) else { break };
                (command, path) = (next, format!("{path} {word}"));
            }
            let page = output(&path);
            assert!(page.contains(about) && args.lines().all(|line| page.contains(line)), "{args}: {page}");
        }
    }

    #[test]
    fn every_page_fits() {
        let mut root = with_help(Arguments::command());
        root.build();
        let mut commands = vec![root];
        while let Some(mut command) = commands.pop() {
            let pages = format!("{}{}", command.render_help(), command.render_long_help());
            let long: Vec<_> = pages.lines().filter(|line| line.chars().count() > WIDTH).collect();
            assert!(long.is_empty(), "{}: {long:#?}", command.get_name());
            commands.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn uninstall_says_that_the_configuration_stays() {
        assert!(output("uninstall --help").replace('\n', " ").contains("/etc/fairlead stays"));
    }

    #[test]
    fn hidden_commands_are_not_suggested() {
        assert!(!output("backup").contains("backup-values"));
        assert!(output("snapshto").contains("'snapshot'"));
    }
}
