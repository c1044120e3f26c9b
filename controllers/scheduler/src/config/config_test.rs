//! Flags, the configuration file, and the profiles that result.

use std::ffi::OsString;

use fairlead_component::flags::FlagError;

use super::{Config, Request, parse};
use crate::plugin::Point;
use crate::profile;
use crate::scheduler_test::configured;

fn read(line: &str) -> Result<Request, FlagError> {
    parse(line.split_ascii_whitespace().map(OsString::from))
}

fn serve(line: &str) -> (Config, Vec<String>) {
    match read(line) {
        Ok(Request::Serve(config, notices)) => (*config, notices),
        other => panic!("{other:?}"),
    }
}

#[test]
fn kubeadms_command_line_works_and_idle_flags_get_a_notice() {
    let (config, notices) = serve(
        "--authentication-kubeconfig=/etc/kubernetes/scheduler.conf --authorization-kubeconfig=/etc/kubernetes/scheduler.conf \
         --bind-address=127.0.0.1 --kubeconfig=/etc/kubernetes/scheduler.conf --leader-elect=true",
    );
    assert_eq!(
        (config.common.serving.address.to_string(), config.common.serving.port, notices),
        ("127.0.0.1".into(), 10259, vec![])
    );
    assert_eq!(config.common.kubeconfig, Some("/etc/kubernetes/scheduler.conf".into()));
    assert_eq!(serve("--profiling -v2").1, ["--profiling has no effect in this version"]);
    assert_eq!(read("--nonsense=1").unwrap_err().to_string(), "unknown flag: --nonsense");
    assert_eq!(read("--config").unwrap_err().to_string(), "flag needs an argument: --config");
}

#[test]
fn election_flags_override_the_file_and_a_written_file_reads_back() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "\u{feff}apiVersion: kubescheduler.config.k8s.io/v1\r\nkind: KubeSchedulerConfiguration\r\n\
        clientConnection: {kubeconfig: /a, qps: 7}\r\nleaderElection: {leaderElect: true, retryPeriod: 1500ms}\r\nprofiles:\r\n";
    std::fs::write(&file, text).unwrap();
    let line = format!("--leader-elect=false --kube-api-qps=9 --config {}", file.path().display());
    let (config, notices) = serve(&line);
    let election = &config.common.leader_election;
    assert_eq!(
        (election.enabled, election.retry_period.as_millis(), config.kube_api_rate, notices.len()),
        (false, 1500, 7.0, 1)
    );
    let Ok(Request::WriteConfig(_, written)) = read(&format!("{line} --write-config-to=out")) else { panic!() };
    let again = Config::from_yaml(&written).unwrap();
    assert_eq!((&again.common.leader_election, again.common.kubeconfig), (election, Some("/a".into())));
}

#[test]
fn profiles_merge_with_the_defaults() {
    let config = configured(
        "profiles:
- schedulerName: a
  plugins:
    multiPoint: {enabled: [{name: NodeAffinity, weight: 9}], disabled: [{name: ImageLocality}, {name: PodTopologySpread}]}
    score: {enabled: [{name: NodeResourcesFit, weight: 4}], disabled: [{name: InterPodAffinity}, {name: VolumeBinding}]}
- schedulerName: b
  percentageOfNodesToScore: 30",
    );
    let profiles = profile::build(&config.unwrap()).unwrap();
    let scores: Vec<_> = profiles[0].at(Point::Score).iter().map(|each| (&*each.name, each.weight)).collect();
    assert_eq!(
        scores,
        [("NodeResourcesFit", 4), ("TaintToleration", 3), ("NodeAffinity", 9), ("NodeResourcesBalancedAllocation", 1)]
    );
    assert_eq!((profiles[1].name.as_str(), profiles[1].percentage_of_nodes), ("b", 30));
}

#[test]
fn what_cannot_be_honoured_is_rejected() {
    let args = |plugin: &str, args: &str| format!("profiles: [{{pluginConfig: [{{name: {plugin}, args: {args}}}]}}]");
    for (yaml, expected) in [
        ("extenders: [{urlPrefix: x}]".to_owned(), "extenders: not supported"),
        ("profile: []".to_owned(), "unknown field `profile`"),
        ("percentageOfNodesToScore: 101".to_owned(), "not in valid range"),
        ("podInitialBackoffSeconds: 20".to_owned(), "podMaxBackoffSeconds"),
        ("profiles: [{schedulerName: a}, {schedulerName: a}]".to_owned(), "Duplicate value"),
        ("profiles: [{plugins: {filter: {enabled: [{name: Nope}]}}}]".to_owned(), "\"Nope\": does not exist"),
        ("profiles: [{plugins: {score: {enabled: [{name: NodePorts}]}}}]".to_owned(), "does not extend Score"),
        ("profiles: [{plugins: {bind: {disabled: [{name: '*'}]}}}]".to_owned(), "at least one bind plugin"),
        (args("NodeResourcesFit", "{scoringStrategy: {type: RequestedToCapacityRatio}}"), "shape is required"),
        (args("NodeAffinity", "{addedAffinity: {required: {}}}"), "required"),
        (args("PodTopologySpread", "{defaultingType: List, defaultConstraints: [{maxSkew: 0}]}"), "positive maxSkew"),
    ] {
        let error = configured(&yaml).and_then(|config| profile::build(&config).map(drop)).unwrap_err();
        assert!(error.contains(expected), "{yaml}: {error}");
    }
}

#[test]
fn an_absent_plugin_is_accepted_and_reported_only_when_it_is_asked_for() {
    for (profile, expected) in [
        ("plugins: {filter: {enabled: [{name: NodeDeclaredFeatures}]}}", &["NodeDeclaredFeatures"][..]),
        ("pluginConfig: [{name: DynamicResources, args: {}}]", &["DynamicResources"]),
        ("plugins: {multiPoint: {disabled: [{name: NodeDeclaredFeatures}]}}", &[]),
    ] {
        let config = configured(&format!("profiles: [{{{profile}}}]")).unwrap();
        profile::build(&config).map(drop).unwrap();
        assert_eq!(profile::absent_plugins(&config).map(|(name, _)| name).collect::<Vec<_>>(), expected);
    }
}
