//! The examples on the help pages of the store's commands.
//!
//! An example appears on the page of the command that it runs, and on the page of that command's parent.

use clap::Command;

/// What an example does, and its arguments. A newline in the arguments is shown as a continued line.
pub type Example = (&'static str, &'static str);

/// The examples that both binaries can run.
pub const STORE_EXAMPLES: &[Example] = &[
    // Each of these has one line, because `fairlead completion` takes a line that begins with `--` for a flag.
    ("Run one member for clients on this machine, at http://localhost:2379.", "store --data-dir data"),
    ("Run a member with the settings of a YAML file.", "store --config-file /etc/fairlead/store.yml"),
    ("Save a backup of a running store.", "snapshot save backup.db --endpoints http://127.0.0.1:2379"),
    ("Verify a backup, and show its revision and size.", "snapshot status backup.db -w table"),
    ("Restore a backup into a new directory, as a cluster of one.", "snapshot restore backup.db --data-dir restored"),
    (
        "Restore the state of a moment from an archive.",
        "snapshot restore s3://backups/production --data-dir restored\n--to-time 2026-05-04T13:20:59Z",
    ),
    ("List what an archive can restore.", "snapshot ls s3://backups/production"),
    (
        "Find out when the keys of a prefix were changed.",
        "snapshot changes s3://backups/production --prefix /orders/ --since 30m",
    ),
    (
        "Find out which revisions have deleted keys, and how many.",
        "snapshot changes s3://backups/production --deletions",
    ),
    (
        "Put back the keys of revision 48 that a running store lacks.",
        "snapshot undelete s3://backups/production --prefix /orders/\n--to-revision 48 --endpoints http://127.0.0.1:2379",
    ),
    (
        "Check that an archive restores what the running store has.",
        "snapshot drill s3://backups/production --endpoints http://127.0.0.1:2379",
    ),
    (
        "Replace n3 by a member on another machine.",
        "member replace n3 --peer-urls http://10.0.0.4:2380 --endpoints http://10.0.0.1:2379",
    ),
    ("Refill a stopped, damaged member from its peers.", "member repair --data-dir /var/lib/fairlead/data"),
    (
        "Refill n3 after the loss of its disk.",
        "member repair --data-dir /var/lib/fairlead/data --name n3\n--endpoints http://10.0.0.1:2379",
    ),
    (
        "After a lost quorum, find out how to continue from a stopped survivor.",
        "member recover --data-dir /var/lib/fairlead/data",
    ),
    (
        "Make a stopped standby the store, once all voters are stopped for good.",
        "member promote-standby --data-dir /var/lib/fairlead/data --old-site-is-stopped",
    ),
    ("Check a running cluster, and show each member's release.", "doctor --endpoints http://127.0.0.1:2379"),
    ("Check this machine against a member's settings.", "doctor --config-file /etc/fairlead/store.yml"),
    ("Check the data of a stopped member.", "doctor --data-dir /var/lib/fairlead/data"),
    ("Show the busiest clients.", "top --endpoints http://127.0.0.1:2379"),
    ("Show the clients that have written most.", "top --written --endpoints http://127.0.0.1:2379"),
    ("Show the largest prefixes.", "du --endpoints http://127.0.0.1:2379"),
    ("Show which namespaces have most Events.", "du /registry/events/ --endpoints http://127.0.0.1:2379"),
    ("Create a CA in the current directory.", "certs init"),
    ("Create the certificate of the member n1.", "certs member n1 --hosts 10.0.0.1,n1.example.com"),
    ("Create a client certificate for the user root.", "certs client admin --user root"),
    ("Renew the certificate of n1.", "certs renew n1"),
    ("List the scenarios and the guarantees.", "chaos list"),
    ("Start a store, inject faults into it, and check its guarantees.", "chaos run smoke"),
    ("Check a running store under load for 20 seconds.", "chaos run --endpoints http://127.0.0.1:2379 --for 20s"),
    ("Start the demo; then type `failover` or `help` at its prompt.", "demo"),
    (
        "From the machine 10.0.0.9, follow a running etcd for an hour and compare the results.",
        "trial --endpoints http://10.0.0.1:2379 --for 1h\n--initial-advertise-peer-urls http://10.0.0.9:2380",
    ),
    ("Convert the directory of the etcd member on this machine.", "import-ahead --data-dir /var/lib/etcd"),
    ("Fence the cluster, and print the next steps.", "back-to-etcd --endpoints http://10.0.0.1:2379"),
    ("Switch the directory of a stopped member to etcd.", "back-to-etcd --data-dir /var/lib/etcd"),
];

/// The section with the examples of the command at `path`, such as `snapshot save`. Empty if it has none.
pub(crate) fn render(program: &str, path: &str, examples: &[Example]) -> String {
    let is_its = |args: &str| args.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let show = |(about, args): &Example| {
        // Under this name, a member needs no command.
        let args = args.strip_prefix("store ").filter(|_| program == "etcd").unwrap_or(args);
        format!("  # {about}\n  {program} {}", args.replace('\n', " \\\n    "))
    };
    let shown: Vec<_> = examples.iter().filter(|(_, args)| is_its(args)).map(show).collect();
    if shown.is_empty() { String::new() } else { format!("Examples:\n{}", shown.join("\n\n")) }
}

/// Adds the examples to every command below `parent`, whose own path is empty or ends with a space.
pub(crate) fn add_examples(parent: &mut Command, program: &str, path: &str, examples: &[Example]) {
    for command in parent.get_subcommands_mut() {
        let path = format!("{path}{}", command.get_name());
        let section = render(program, &path, examples);
        if !section.is_empty() {
            let earlier = command.get_after_help().map(|text| format!("\n\n{text}")).unwrap_or_default();
            *command = std::mem::take(command).after_help(section + &earlier);
            add_examples(command, program, &format!("{path} "), examples);
        }
    }
}
