//! `/debug/vars`: the command line without its secrets, the limit on open files, and the Raft status.

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{Method, header};
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};

use super::only_get;
use crate::raft::RaftStatus;
use crate::rpc::Context;

const HIDDEN: &str = "(secret)";

pub(super) async fn show(State(ctx): State<Context>, method: Method) -> Response {
    if let Some(rejected) = only_get(&method) {
        return rejected;
    }
    let vars = [
        ("cmdline", json!(command_line())),
        ("file_descriptor_limit", json!(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))),
        ("raft.status", raft_status(&ctx.consensus.status())),
    ];
    // One variable per line, as in etcd: runbooks grep this page.
    let lines = vars.map(|(name, value)| format!("\"{name}\": {value}")).join(",\n");
    ([(header::CONTENT_TYPE, "application/json; charset=utf-8")], format!("{{\n{lines}\n}}\n")).into_response()
}

/// The process's arguments, without secrets.
pub(super) fn command_line() -> Vec<String> {
    without_secrets(std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()))
}

fn raft_status(status: &RaftStatus) -> Value {
    json!({
        "id": format!("{:x}", status.member),
        "term": status.term,
        "commit": status.committed_index,
        "lead": format!("{:x}", status.leader.unwrap_or(0)),
        "raftState": if status.leader == Some(status.member) { "StateLeader" } else { "StateFollower" },
        "applied": status.applied_index,
    })
}

/// The page needs no login, so passwords, tokens and the credentials in URLs are left out.
fn without_secrets(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut next_is_secret = false;
    let hide = |argument: String| {
        if std::mem::take(&mut next_is_secret) {
            return HIDDEN.to_owned();
        }
        match argument.split_once('=') {
            Some((flag, value)) if flag.starts_with('-') => {
                let is_secret = is_secret_flag(flag) || has_credentials(value);
                if is_secret { format!("{flag}={HIDDEN}") } else { argument }
            }
            _ if has_credentials(&argument) => HIDDEN.to_owned(),
            _ => {
                next_is_secret = is_secret_flag(&argument);
                argument
            }
        }
    };
    arguments.map(hide).collect()
}

fn is_secret_flag(flag: &str) -> bool {
    // etcdctl's form of a user is `name:password`.
    let is_named = |name| flag.trim_start_matches('-') == name;
    flag.starts_with('-') && (flag.contains("password") || is_named("discovery-user") || is_named("discovery-token"))
}

fn has_credentials(value: &str) -> bool {
    value.split_once("://").is_some_and(|(_, rest)| rest.contains('@'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_however_the_flag_is_written() {
        let given = "etcd --discovery-password=a=b -discovery-password --c=d --name password --discovery-user e:f \
                     --discovery-endpoints=http://g:h@i --discovery-endpoints http://j:k=l@m --data-dir=n";
        let shown = "etcd --discovery-password=(secret) -discovery-password (secret) --name password --discovery-user (secret) \
                     --discovery-endpoints=(secret) --discovery-endpoints (secret) --data-dir=n";
        assert_eq!(without_secrets(given.split(' ').map(str::to_owned)).join(" "), shown);
    }
}
