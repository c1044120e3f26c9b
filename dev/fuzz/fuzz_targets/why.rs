//! A container's command, and then its log, as `why` searches them for errors, hosts and ports.
#![no_main]

use fairlead_api::body::{self, Form};
use fairlead_api::json::{self, Unknown};
use fairlead_api::time::Instant;
use fairlead_explain::why::{Fact, Facts, Query};

fn explain(text: &str, state: &str) {
    let mut command = Vec::new();
    json::encode_value(&mut command, &text.lines().next().unwrap_or_default().to_owned().into());
    let pod = r#"{"apiVersion": "v1", "kind": "Pod", "status": {"initContainerStatuses": [{"name": "c", "state": STATE}]},
        "spec": {"nodeName": "a", "initContainers": [{"name": "c", "command": [COMMAND], "env": [{"name": "PORT", "value": "80"}]}]}}"#;
    let pod = pod.replace("STATE", state).replace("COMMAND", &String::from_utf8_lossy(&command));
    let pod = body::decode(pod.as_bytes(), Form::Json, None, Unknown::Ignore).expect("it is a pod").object;
    let mut facts = Facts::new(Instant { seconds: 0, nanos: 0 }, "kubectl");
    loop {
        let query = match facts.explain(&pod) {
            Ok(report) => return assert!(report.to_string().chars().all(|each| each == '\n' || !each.is_control())),
            Err(query) => *query,
        };
        let fact = match &query {
            Query::Log { .. } => Fact::Lines(text.lines().skip(1).map(str::to_owned).collect()),
            Query::Get { resource, .. } if resource.starts_with("Node.") => Fact::Unavailable(String::new()),
            _ => Fact::Objects(Vec::new()),
        };
        facts.insert(query, fact);
    }
}

libfuzzer_sys::fuzz_target!(|text: &str| {
    explain(text, r#"{"running": {}}"#);
    explain(text, r#"{"terminated": {"exitCode": 1}}"#);
});
