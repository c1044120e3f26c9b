//! Finds what the components would reject in their command lines, before anything is created or joined.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use fairlead_assembly::Component;

use super::extra::Extra;
use super::shared::Shared;
use crate::error::Result;
use crate::flags::{self, Node};
use crate::options::{Common, ServerOptions};
use crate::secrets::Secrets;
use crate::setup::{CLUSTER_CIDR, SERVICE_CIDR};
use crate::state::{DataDir, ServerState, Stage};
use crate::token::Role;
use crate::{archive, certificates, datastore, encryption, host};

/// Parses the command line of the store or of a component of the control plane, and returns the first error.
pub type CheckFlags = fn(Component, Vec<OsString>) -> Option<String>;

/// Stands in for the machine's address, which may be known only after the join.
const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// Flags that a server or an agent relies on itself, the values that work, and advice.
const FIXED: [(Component, &str, &str, &str); 6] = [
    (Component::Store, "data-dir", "", "make `store` in the data directory a link or a mount point"),
    (Component::Apiserver, "secure-port", "6443", "machines reach it on port 6443"),
    (Component::Apiserver, "bind-address", "0.0.0.0 :: 127.0.0.1", "the other components reach it on 127.0.0.1"),
    (Component::NodeAgent, "healthz-port", "10248", "a start waits for port 10248"),
    (Component::NodeAgent, "healthz-bind-address", "0.0.0.0 :: 127.0.0.1", "a start waits for it on 127.0.0.1"),
    (Component::NodeAgent, "cert-dir", "", "the node's certificates belong in the data directory"),
];

/// With these a start would wait forever, or the next one would fail.
fn fixed(component: Component, extra: &Extra) -> Vec<String> {
    let own = FIXED.iter().filter(|(each, ..)| *each == component);
    own.filter_map(|(_, name, working, advice)| {
        let value = extra.value(name).filter(|value| working.split_whitespace().all(|it| it != value))?;
        Some(format!("the {}'s --{name} cannot be {value}: {advice}", component.command()))
    })
    .collect()
}

/// Stands in for the data directory, which may not exist yet. Parsing opens none of its files.
fn directory() -> Result<DataDir> {
    DataDir::unlocked(Path::new("/"), Role::Server)
}

/// A parser stops at its first error. So the flag without which that error goes away is left out, until none is left.
fn errors(line: Vec<OsString>, parse: &dyn Fn(Vec<OsString>) -> Option<String>) -> Vec<String> {
    let (mut line, mut found) = (Extra(line), Vec::new());
    while let Some(error) = parse(line.0.clone()) {
        // The operator's flags are the last ones.
        let names: Vec<_> = line.flags().map(|(name, _)| name).collect();
        let mut shorter = names.iter().rev().map(|name| line.filter(&|each| each != name));
        let next = shorter.find(|shorter| parse(shorter.0.clone()).as_ref() != Some(&error));
        found.push(error);
        let Some(next) = next else { break };
        line = next;
    }
    found
}

fn node(options: &Common, own: &Shared) -> Result<Vec<String>> {
    let node = Node { name: "node", address: Some(ADDRESS), cluster_cidr: CLUSTER_CIDR, agent_id: None, shared: own };
    let parse = |line| flags::parse_node(line).err().map(|error| error.to_string());
    let mut found = errors(flags::nodeagent(&directory()?, &node, options), &parse);
    found.extend(fixed(Component::NodeAgent, &options.extra()));
    let name = options.extra().value("hostname-override").map(|name| name.to_lowercase());
    if let Some(name) = name.filter(|name| host::name(options.node_name.as_deref()).ok().as_ref() != Some(name)) {
        found.push(format!("--hostname-override differs from the machine's name; set --node-name={name}"));
    }
    Ok(found)
}

pub(super) fn agent(options: &Common) -> Result<Vec<String>> {
    node(options, &Shared::of_machine(options))
}

pub(super) fn server(options: &ServerOptions, check: CheckFlags) -> Result<Vec<String>> {
    let (data, secrets) = (directory()?, Secrets::generate(CLUSTER_CIDR.into(), SERVICE_CIDR.into())?);
    let state = ServerState { name: "server".to_owned(), address: ADDRESS, stage: Stage::Founding };
    // The store's parser would look for the bucket's settings in this process's environment.
    let is_checked = |name: &str| !["archive-to", "archive-key-file"].contains(&name);
    let store = Extra(flags::store(&data, &state, &secrets, options)).filter(&is_checked).0;
    let conflicts = [
        archive::check_flags(options),
        if options.datastore.is_given() { datastore::server::check_flags(options) } else { Ok(()) },
        encryption::check_flags(options),
        certificates::check_hosts(&secrets, &options.tls_san),
    ];
    let mut found: Vec<_> = conflicts.into_iter().filter_map(|result| Some(result.err()?.to_string())).collect();
    for (component, line) in [
        (Component::Store, store),
        (Component::Apiserver, flags::apiserver(&data, &state, &secrets, options)),
        (Component::Controllers, flags::controllers(&data, &secrets, options)),
        (Component::Scheduler, flags::scheduler(&data, options)),
    ] {
        if !options.extra(component).0.is_empty() {
            found.extend(fixed(component, &options.extra(component)));
            let errors = errors(line, &|line| check(component, line));
            found.extend(errors.iter().map(|error| format!("cannot configure the {}: {error}", component.command())));
        }
    }
    // The other servers would follow this pool.
    let cloud = options.load_balancer_pool.as_deref().map(|pool| flags::cloud(&data, &secrets, Some(pool)));
    found.extend(cloud.and_then(|line| check(Component::Cloud, line)));
    let own = Shared::of_server(options, SERVICE_CIDR);
    match options.disable_agent {
        true => found.extend(own.backend_error()),
        false => found.extend(node(&options.common, &own)?),
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn obstacles(flags: &str) -> Vec<String> {
        server(&ServerOptions::of_line(&format!("server {flags}")), |_, _| None).unwrap()
    }

    #[test]
    fn a_server_without_a_node_publishes_no_backend_that_nodes_reject() {
        for right in
            ["--kubelet-arg=network-backend=bgp", "--flannel-backend=none", "--flannel-backend=wireguard-native"]
        {
            assert_eq!(obstacles(&format!("--disable-agent {right}")), [""; 0]);
        }
        assert!(
            obstacles("--disable-agent --kubelet-arg=network-backend=vxlna").concat().contains("--network-backend")
        );
    }

    #[test]
    fn the_store_gets_the_archives_location_and_no_credential() {
        let options = ServerOptions::of_line(
            "server --etcd-s3 --etcd-s3-bucket=b --etcd-s3-folder=/a//c/ --etcd-s3-retention=0 --etcd-s3-access-key=hunter2 \
             --etcd-s3-secret-key=hunter2 --etcd-arg=archive-interval=1s --archive-key-file=/dev/null",
        );
        let needs_variables: CheckFlags = |_, line| Extra(line).value("archive-to");
        assert_eq!(server(&options, needs_variables).unwrap(), [""; 0]);
        let secrets = Secrets::generate(CLUSTER_CIDR.into(), SERVICE_CIDR.into()).unwrap();
        let state = ServerState { name: "server".to_owned(), address: ADDRESS, stage: Stage::Founding };
        let line =
            flags::store(&directory().unwrap(), &state, &secrets, &options).join(" ".as_ref()).into_string().unwrap();
        assert!(line.contains("--archive-to=s3://b/a/c ") && line.contains("--archive-retention=1000000"), "{line}");
        assert!(line.contains("--archive-key-file=/dev/null ") && !line.contains("hunter2"), "{line}");
        assert!(obstacles("--archive-to=/a --datastore-endpoint=http://a:1").concat().contains("that store itself"));
    }

    #[test]
    fn no_spelling_of_a_flag_defeats_the_encryption() {
        let found = obstacles("--secrets-encryption --kube-apiserver-arg=encryption_provider_config=a");
        assert!(found.concat().contains("cannot use --encryption-provider-config"), "{found:?}");
    }

    #[test]
    fn all_wrong_flags_of_the_node_agent_are_named() {
        let right =
            "--kubelet-arg=node-ip=0.0.0.0 --kubelet-arg=bgp-as=1 --kubelet-arg=network-backend=bgp --disable=dns";
        assert_eq!(obstacles(right), [""; 0]);
        let wrong = [
            ("--nodeagent-arg=--no-such-flag", "unknown flag --no-such-flag"),
            ("--nodeagent-arg=--max-pods=many", "invalid --max-pods"),
            ("--node-taint=a=b:Never", "not a valid taint"),
            ("--kubelet-arg=cpu-manager-policy=static", "is not supported"),
            ("--kubelet-arg=healthz-port=0", "--healthz-port cannot be 0"),
            ("--node-name=a --kubelet-arg=hostname-override=b", "set --node-name=b"),
            ("--nodeagent-arg=--help", "cannot be --help"),
        ];
        let found = obstacles(&format!("{right} {}", wrong.map(|(flag, _)| flag).join(" ")));
        assert!(found.len() == wrong.len() && wrong.iter().all(|(_, it)| found.concat().contains(it)), "{found:?}");
    }
}
