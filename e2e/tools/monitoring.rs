//! The alert rules and the dashboard, evaluated by promtool on the scrapes of a real cluster.
//!
//! Each scrape is repeated for some minutes of promtool's clock, so that `for` clauses pass without waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use fairlead_chaos_tests::page;
use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use fairlead_test_support::node::{Node, cluster, ports, url};
use fairlead_test_support::wait::eventually;
use regex::Regex;
use serde_json::{Value, json};

/// The tests run in the crate's directory.
const RULES: &str = "../docs/alerts.yml";
const KUBERNETES_RULES: &str = "../docs/alerts-kubernetes.yml";
const DASHBOARD: &str = "../docs/dashboard.json";

/// Longer than the longest `for` clause and range of the rules.
const PHASE_MINUTES: usize = 20;

/// Series with the labels that Prometheus adds, and their values.
type Scrape = BTreeMap<String, String>;

/// The members that run; a member is killed by dropping it.
struct Members([Option<Node>; 3]);

impl Members {
    async fn start() -> Members {
        let mut nodes = cluster::<3>();
        for node in &mut nodes {
            // TLS on one URL gives it a certificate to report.
            let [port] = ports();
            node.add(&format!("--backup-dir=backups --auto-tls --listen-metrics-urls=https://127.0.0.1:{port}"));
            node.spawn().await;
        }
        let members = Members(nodes.map(Some));
        let client = members.get(members.leader().await).client();
        assert!(eventually(async || client.put(kv::put("key", "value")).await.is_ok()).await);
        for (_, node) in members.running() {
            assert!(node.logs(&["wrote a backup"]).await, "{}", node.log());
        }
        members
    }

    fn get(&self, at: usize) -> &Node {
        self.0[at].as_ref().unwrap()
    }

    fn running(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.0.iter().enumerate().filter_map(|(at, node)| Some((at, node.as_ref()?)))
    }

    async fn leader(&self) -> usize {
        let mut leader = None;
        let is_elected = eventually(async || {
            for (at, node) in self.running() {
                leader = leader.or((node.metrics().await.sum("etcd_server_is_leader") == 1.0).then_some(at));
            }
            leader.is_some()
        });
        assert!(is_elected.await);
        leader.unwrap()
    }

    /// The first scrape of all members that satisfies `wanted`.
    async fn scrape_when(&self, wanted: impl Fn(&Scrape) -> bool) -> Scrape {
        let mut scrape = Scrape::new();
        let is_seen = eventually(async || {
            scrape = self.scrape().await;
            wanted(&scrape)
        });
        assert!(is_seen.await, "{scrape:#?}");
        scrape
    }

    async fn scrape(&self) -> Scrape {
        let mut scrape = Scrape::new();
        for (at, node) in self.0.iter().enumerate() {
            let target = format!(r#"job="fairlead",instance="m{at}""#);
            scrape.insert(format!("up{{{target}}}"), u8::from(node.is_some()).to_string());
            let Some(node) = node else { continue };
            let (_, text) = page::ask(&url(node.client_port), "GET", "/metrics", "").await.unwrap();
            for line in text.lines().filter(|line| !line.starts_with('#')) {
                let (series, value) = line.rsplit_once(' ').unwrap();
                let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
                scrape.insert(format!("{name}{{{target},{labels}"), value.to_owned());
            }
        }
        scrape
    }
}

fn name(series: &str) -> &str {
    series.split('{').next().unwrap()
}

fn count(scrape: &Scrape, metric: &str, value: &str) -> usize {
    scrape.iter().filter(|(series, found)| name(series) == metric && *found == value).count()
}

fn has_promtool() -> bool {
    let is_there = Command::new("promtool").arg("--version").output().is_ok();
    if !is_there {
        fairlead_dev::skip!("promtool is not installed (apt-get install prometheus)");
    }
    is_there
}

fn promtool(args: &[&str]) {
    let output = Command::new("promtool").args(args).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "promtool {args:?}: {stdout}{stderr}");
}

/// Plays the scrapes one after the other, and checks each of `expected`: a minute, a query, and the label sets whose value is 1.
fn evaluate(phases: &[Scrape], metrics: &BTreeSet<String>, expected: &[(usize, String, Vec<String>)]) {
    let all: BTreeSet<_> =
        phases.iter().flat_map(Scrape::keys).filter(|series| metrics.contains(name(series))).collect();
    // Without any target, `FairleadNoTargets` would fire in every test.
    let target = (all.iter().all(|series| name(series) != "up"))
        .then(|| json!({"series": r#"up{job="fairlead"}"#, "values": "1x200"}));
    let input = all.into_iter().map(|series| {
        let values =
            phases.iter().flat_map(|scrape| [scrape.get(series).map_or("stale", String::as_str); PHASE_MINUTES]);
        json!({"series": series, "values": values.collect::<Vec<_>>().join(" ")})
    });
    let checks = expected.iter().map(|(minute, query, label_sets)| {
        let samples: Vec<_> = label_sets.iter().map(|labels| json!({"labels": labels, "value": 1})).collect();
        json!({"expr": query, "eval_time": format!("{minute}m"), "exp_samples": samples})
    });
    let (input, checks): (Vec<_>, Vec<_>) = (input.chain(target).collect(), checks.collect());
    let tests = json!({
        "rule_files": ([RULES, KUBERNETES_RULES].map(|rules| std::path::absolute(rules).unwrap())),
        "tests": [{"interval": "1m", "input_series": input, "promql_expr_test": checks}],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, tests.to_string()).unwrap();
    promtool(&["test", "rules", file.path().to_str().unwrap()]);
}

/// Every metric in the queries. Each has a selector, for the job.
fn metrics<'a>(queries: impl IntoIterator<Item = &'a str>) -> BTreeSet<String> {
    let selector = Regex::new(r"([a-zA-Z_:][a-zA-Z0-9_:]*)\{").unwrap();
    let prefixed = Regex::new(r"\b(?:etcd|fairlead|process|grpc_server)_[a-z_]+").unwrap();
    let mut names = BTreeSet::new();
    for query in queries {
        names.extend(selector.captures_iter(query).map(|found| found[1].to_owned()));
        names.extend(prefixed.find_iter(query).map(|found| found.as_str().to_owned()));
    }
    names
}

/// In place of a member, for an alert about all.
const CLUSTER: usize = usize::MAX;

/// At `minute`, exactly these alerts are in `state`, for these members.
fn alerts(minute: usize, state: &str, expected: &[(&str, usize)]) -> (usize, String, Vec<String>) {
    let label_sets = expected.iter().map(|(alert, at)| match *at {
        CLUSTER => format!(r#"{{alertname="{alert}"}}"#),
        at => format!(r#"{{alertname="{alert}",instance="m{at}"}}"#),
    });
    (minute, format!(r#"max by (alertname, instance) (ALERTS{{alertstate=~"{state}"}})"#), label_sets.collect())
}

#[tokio::test]
async fn alerts_fire_when_the_leader_is_lost_and_not_before() {
    if !has_promtool() {
        return;
    }
    promtool(&["check", "rules", RULES]);
    let mut members = Members::start().await;
    let healthy = members.scrape_when(|scrape| count(scrape, "etcd_server_has_leader", "1") == 3).await;
    let first = members.leader().await;
    members.0[first] = None;
    let second = members.leader().await;
    let failed_over = members.scrape_when(|scrape| count(scrape, "etcd_server_has_leader", "1") == 2).await;
    members.0[second] = None;
    let leaderless = members.scrape_when(|scrape| count(scrape, "etcd_server_has_leader", "0") == 1).await;

    // A loaded machine may really have had several elections or a slow sync by then, which other rules report.
    let mut named = metrics([std::fs::read_to_string(RULES).unwrap().as_str()]);
    named.retain(|name| name != "etcd_server_leader_changes_seen_total" && !name.contains("fsync"));
    named.remove("etcd_server_healthcheck");
    let (down, no_leader, last) = ("FairleadMemberDown", "FairleadNoLeader", 3 - first - second);
    let majority = ("FairleadMajorityDown", CLUSTER);
    let expected = [
        alerts(PHASE_MINUTES - 1, "pending|firing", &[]),
        alerts(2 * PHASE_MINUTES - 1, "pending|firing", &[(down, first)]),
        alerts(2 * PHASE_MINUTES, "firing", &[(down, first)]),
        alerts(2 * PHASE_MINUTES + 1, "firing", &[(down, first), (no_leader, last), majority]),
        alerts(2 * PHASE_MINUTES + 3, "firing", &[(down, first), (down, second), (no_leader, last), majority]),
    ];
    evaluate(&[healthy, failed_over, leaderless], &named, &expected);
}

#[test]
fn critical_alerts_fire_for_refused_writes_for_dead_members_and_for_a_job_without_targets() {
    if !has_promtool() {
        return;
    }
    let refused = "fairlead_writes_refused_no_space_total";
    let scrape = |values: &[(&str, u8)]| -> Scrape {
        values
            .iter()
            .map(|(metric, value)| (format!(r#"{metric}{{job="fairlead",instance="m0"}}"#), value.to_string()))
            .collect()
    };
    let phases = [&[("up", 1), (refused, 0)][..], &[("up", 1), (refused, 3)], &[("up", 0)], &[]].map(scrape);
    let expected = [
        alerts(PHASE_MINUTES - 1, "pending|firing", &[]),
        alerts(PHASE_MINUTES, "firing", &[("FairleadWritesRefused", 0)]),
        alerts(2 * PHASE_MINUTES - 1, "pending|firing", &[]),
        alerts(2 * PHASE_MINUTES + 1, "firing", &[("FairleadMajorityDown", CLUSTER)]),
        alerts(3 * PHASE_MINUTES + 5, "firing", &[("FairleadNoTargets", CLUSTER)]),
    ];
    evaluate(&phases, &["up", refused].map(str::to_owned).into(), &expected);
}

#[tokio::test]
async fn a_leader_without_a_quorum_fires_the_fitness_alert() {
    if !has_promtool() {
        return;
    }
    let (mut members, metric) = (Members::start().await, "etcd_server_healthcheck");
    let fit = members.scrape_when(|scrape| count(scrape, metric, "0") == 0).await;
    let leader = members.leader().await;
    (1..3).for_each(|offset| members.0[(leader + offset) % 3] = None);
    let unfit = members.scrape_when(|scrape| count(scrape, metric, "0") == 1).await;
    let expected =
        [alerts(PHASE_MINUTES, "firing", &[]), alerts(PHASE_MINUTES + 1, "firing", &[("FairleadMemberUnfit", leader)])];
    evaluate(&[fit, unfit], &[metric.to_owned()].into(), &expected);
}

#[tokio::test]
async fn every_metric_of_the_rules_is_served_and_every_panel_has_data() {
    let dashboard: Value = serde_json::from_str(&std::fs::read_to_string(DASHBOARD).unwrap()).unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let queries: Vec<_> = targets.map(|target| target["expr"].as_str().unwrap()).collect();
    let rules = std::fs::read_to_string(RULES).unwrap();
    let named = metrics(queries.iter().copied().chain([rules.as_str()]));
    assert!(queries.len() > 10 && named.len() > 10, "{named:?}");

    let members = Members::start().await;
    // An alarm has no series until it is raised.
    let client = members.get(0).client();
    let member_id = client.status().await.unwrap().header.unwrap().member_id;
    let alarm = AlarmRequest { action: AlarmAction::Activate.into(), member_id, alarm: AlarmType::Nospace.into() };
    assert!(eventually(async || client.alarm(alarm).await.is_ok()).await);
    let (mut scrape, mut missing) = (Scrape::new(), Vec::new());
    let all_are_served = eventually(async || {
        scrape = members.scrape().await;
        let served: BTreeSet<_> = scrape.keys().map(|series| name(series)).collect();
        missing = named.iter().filter(|metric| !served.contains(metric.as_str())).cloned().collect();
        missing.is_empty()
    });
    assert!(all_are_served.await, "not served: {missing:?}");

    if has_promtool() {
        let has_data = |query: &str| {
            let query = query.replace("$job", "fairlead").replace("$__rate_interval", "5m");
            (PHASE_MINUTES - 1, format!("group({query})"), vec!["{}".to_owned()])
        };
        let mut expected: Vec<_> = queries.into_iter().map(has_data).collect();
        expected.push(has_data(r#"ALERTS{alertname="FairleadAlarm",alertstate="firing"}"#));
        evaluate(&[scrape], &named, &expected);
    }
}

#[test]
fn archive_alerts_go_by_the_member_that_led_last() {
    if !has_promtool() {
        return;
    }
    let series = |name, at| format!(r#"fairlead_archive_{name}{{job="fairlead",instance="m{at}"}}"#);
    let time = "restorable_timestamp_seconds";
    let scrape = |gaps: usize| {
        let values = [(time, 0, 0), (time, 1, 60 * PHASE_MINUTES), ("interval_seconds", 1, 5), ("gaps_total", 1, gaps)];
        Scrape::from(values.map(|(name, at, value)| (series(name, at), value.to_string())))
    };
    let behind = r#"group(ALERTS{alertname="FairleadArchiveBehind",alertstate="firing"})"#;
    let expected = [
        alerts(PHASE_MINUTES - 1, "pending|firing", &[]),
        alerts(PHASE_MINUTES + 1, "pending|firing", &[("FairleadArchiveGap", 1)]),
        (PHASE_MINUTES + 7, behind.to_owned(), vec!["{}".to_owned()]),
    ];
    evaluate(&[scrape(0), scrape(1)], &metrics([std::fs::read_to_string(RULES).unwrap().as_str()]), &expected);
}

#[test]
fn a_learner_fires_an_alert_when_it_stays_behind_and_a_voter_does_not() {
    if !has_promtool() {
        return;
    }
    let series = |name, at| format!(r#"etcd_server_{name}{{job="fairlead",instance="m{at}"}}"#);
    let scrape = |applied: [u32; 3]| {
        let roles = (0..3).map(|at| (series("is_learner", at), u8::from(at == 2).to_string()));
        roles.chain((0..3).map(|at| (series("proposals_applied_total", at), applied[at].to_string()))).collect()
    };
    let expected = [
        alerts(PHASE_MINUTES, "pending|firing", &[]),
        alerts(PHASE_MINUTES + 2, "firing", &[]),
        alerts(PHASE_MINUTES + 3, "firing", &[("FairleadLearnerBehind", 2)]),
        alerts(2 * PHASE_MINUTES, "pending|firing", &[]),
    ];
    let phases = [[7, 7, 7], [9, 7, 7], [12, 7, 11]].map(scrape);
    evaluate(&phases, &metrics([std::fs::read_to_string(RULES).unwrap().as_str()]), &expected);
}

#[test]
fn a_certificate_fires_a_warning_two_weeks_ahead_and_another_alert_once_it_has_expired() {
    if !has_promtool() {
        return;
    }
    let series = |at| {
        format!(r#"fairlead_certificate_expiration_timestamp_seconds{{job="fairlead",instance="m{at}",file="f"}}"#)
    };
    let scrape = |minutes: [u32; 2]| (0..2).map(|at| (series(at), (60 * minutes[at]).to_string())).collect::<Scrape>();
    let (expiring, expired, two_weeks) = ("FairleadCertificateExpiring", "FairleadCertificateExpired", 14 * 24 * 60);
    let expected = [
        alerts(9, "pending|firing", &[(expiring, 0)]),
        alerts(16, "firing", &[(expiring, 0), (expiring, 1)]),
        alerts(19, "pending|firing", &[(expired, 0), (expiring, 1)]),
        alerts(19, "firing", &[(expired, 0), (expiring, 1)]),
        alerts(PHASE_MINUTES, "pending|firing", &[]),
    ];
    let phases = [[17, two_weeks + 10], [2 * two_weeks; 2]].map(scrape);
    evaluate(&phases, &metrics([std::fs::read_to_string(RULES).unwrap().as_str()]), &expected);
}

#[test]
fn staleness_alerts_fire_for_a_stale_cache_or_informer_but_not_for_quiet_events() {
    if !has_promtool() {
        return;
    }
    let named: BTreeSet<_> = metrics([std::fs::read_to_string(KUBERNETES_RULES).unwrap().as_str()]);
    let series = |of, at, resource| {
        format!(r#"fairlead_{of}_staleness_seconds{{job="k",instance="m{at}",group="",resource="{resource}"}}"#)
    };
    let scrape = |cache: u32, informer: u32| {
        let values =
            [("watch_cache", 0, "pods", cache), ("informer", 1, "pods", informer), ("informer", 2, "events", 900)];
        Scrape::from(values.map(|(of, at, resource, value)| (series(of, at, resource), value.to_string())))
    };
    let expected = [
        alerts(PHASE_MINUTES - 1, "pending|firing", &[]),
        alerts(PHASE_MINUTES + 1, "firing", &[("FairleadWatchCacheStale", 0), ("FairleadInformerStale", 1)]),
    ];
    evaluate(&[scrape(12, 65), scrape(90, 400)], &named, &expected);
}
