//! `fairlead federation status`.

use anyhow::Context as _;
use fairlead_explain::text::printable;
use fairlead_federation_api::{Member, ObjectId, Placed, Status};
use fairlead_inspect::Flags;

use crate::role::report::aligned;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// One object, such as deployment/web. Default: the members, and the objects of all namespaces or of --namespace.
    #[arg(value_name = "KIND/NAME", num_args = 1..=2)]
    object: Vec<String>,
    /// The output format.
    #[arg(short, long, default_value = "text", value_parser = ["text", "json"])]
    output: String,
    #[command(flatten)]
    hub: Flags,
}

fn table(header: &str, rows: Vec<Vec<String>>) -> String {
    let all = [header.split(' ').map(String::from).collect()].into_iter().chain(rows);
    let all: Vec<Vec<String>> =
        all.map(|row: Vec<String>| row.iter().map(|cell| printable(cell).to_string()).collect()).collect();
    aligned(&all, 2, 300).filter(|_| all.len() > 1).map(|line| line + "\n").collect()
}

fn member_row(member: &Member) -> Vec<String> {
    let property = |name: &str| member.properties.get(name).map_or("-", String::as_str);
    let labels = member.labels.iter().filter(|(key, _)| !key.starts_with("x-k8s.io/"));
    vec![
        member.name.clone(),
        member.state.clone(),
        member.version.clone(),
        format!("{}/{}", property("ready-nodes"), property("nodes")),
        property("free-cpu").into(),
        property("free-memory").into(),
        member.heartbeat.clone().unwrap_or_default(),
        Vec::from_iter(labels.map(|(key, value)| format!("{key}={value}"))).join(","),
    ]
}

fn object_rows(placed: &Placed) -> Vec<Vec<String>> {
    let row = |rest: [&str; 4]| {
        let first = [placed.object.namespace.clone(), placed.object.to_string(), placed.policy.clone()];
        first.into_iter().chain(rest.map(String::from)).collect()
    };
    if placed.clusters.is_empty() {
        return vec![row(["-", "Unplaced", "", if placed.policy.is_empty() { "no policy selects it" } else { "" }])];
    }
    let rows = placed.clusters.iter().map(|it| {
        let ready = it.replicas.map(|replicas| format!("{}/{replicas}", it.ready_replicas)).unwrap_or_default();
        row([&it.cluster, &it.state, &ready, &it.why])
    });
    rows.collect()
}

pub(super) async fn text(args: &Args) -> anyhow::Result<String> {
    const NO_HUB: &str = "this cluster is not a federation hub";
    let (session, mut status) = (args.hub.session()?, Status::default());
    if args.object.is_empty() {
        let namespace = args.hub.namespace.as_deref().unwrap_or_default();
        status = fairlead_federation_api::status(&session.client, namespace).await?.context(NO_HUB)?;
    } else {
        let target = session.target(&args.object).await?;
        let object = session.client.api(&target.resource).within(&target.namespace).get(&target.name).await?;
        status
            .objects
            .push(fairlead_federation_api::object(&session.client, &ObjectId::of(&object)).await?.context(NO_HUB)?);
    }
    if args.output == "json" {
        return Ok(serde_json::to_string_pretty(&status)? + "\n");
    }
    let of_members =
        status.members.iter().flat_map(|it| it.problems.iter().map(|problem| format!("{}: {problem}", it.name)));
    let of_objects = status.objects.iter().flat_map(|placed| {
        placed.problems.iter().map(|problem| format!("{}: {}: {}", placed.object, problem.reason, problem.message))
    });
    let mut parts = vec![
        table(
            "MEMBER STATE VERSION NODES FREE-CPU FREE-MEMORY HEARTBEAT LABELS",
            status.members.iter().map(member_row).collect(),
        ),
        table("NAMESPACE OBJECT POLICY CLUSTER STATE READY WHY", status.objects.iter().flat_map(object_rows).collect()),
        of_members
            .chain(of_objects)
            .chain(status.notes.clone())
            .map(|line| format!("{}\n", printable(&line)))
            .collect(),
    ];
    parts.retain(|part| !part.is_empty());
    Ok(if parts.is_empty() {
        "The hub has no members; see `fairlead federation token`.\n".into()
    } else {
        parts.join("\n")
    })
}
