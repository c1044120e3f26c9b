//! Tests of the fake runtime's own behaviour.

use std::time::Duration;

use fairlead_cri::{Error, Runtime as _, v1};

use crate::FakeRuntime;

fn sandbox(uid: &str, annotations: &[(&str, &str)]) -> v1::PodSandboxConfig {
    v1::PodSandboxConfig {
        metadata: Some(v1::PodSandboxMetadata { uid: uid.into(), ..Default::default() }),
        annotations: annotations
            .iter()
            .map(|(key, value)| (format!("fake.fairlead.io/{key}"), (*value).into()))
            .collect(),
        ..Default::default()
    }
}

async fn start(runtime: &FakeRuntime, pod: &v1::PodSandboxConfig) -> Result<String, Error> {
    let config = v1::ContainerConfig {
        metadata: Some(v1::ContainerMetadata { name: "app".into(), attempt: 0 }),
        image: Some(v1::ImageSpec { image: runtime.pull_image("app", None).await?, ..Default::default() }),
        ..Default::default()
    };
    let id = runtime.create_container(&runtime.run_sandbox(pod, "").await?, &config, pod).await?;
    runtime.start_container(&id).await.map(|()| id)
}

#[tokio::test(start_paused = true)]
async fn annotations_set_the_exit() {
    let runtime = FakeRuntime::new();
    let id = start(&runtime, &sandbox("a", &[("exit-after", "1m30s"), ("exit-code.app", "3")])).await.unwrap();
    let (mut events, started) = (runtime.events(), tokio::time::Instant::now());
    assert_eq!(events.recv().await.unwrap().pod_uid, "a");
    assert_eq!(started.elapsed(), Duration::from_secs(90));
    let status = runtime.container_status(&id).await.unwrap();
    assert_eq!((status.exit_code, status.reason.as_str()), (3, "Error"));
    let error = start(&runtime, &sandbox("b", &[("exit-after", "soon")])).await.unwrap_err();
    assert!(error.to_string().contains("\"soon\" is not a duration"), "{error}");
}

#[tokio::test]
async fn addresses_run_out_and_are_reused() {
    let runtime = FakeRuntime::new();
    runtime.set_pod_cidrs("10.1.0.0/30,fd00::/64").await.unwrap();
    let first = runtime.run_sandbox(&sandbox("a", &[]), "").await.unwrap();
    let network = runtime.sandbox_status(&first).await.unwrap().network.unwrap();
    assert_eq!((network.ip.as_str(), network.additional_ips[0].ip.as_str()), ("10.1.0.2", "fd00::2"));
    assert!(runtime.run_sandbox(&sandbox("b", &[]), "").await.is_err());
    runtime.stop_sandbox(&first).await.unwrap();
    runtime.run_sandbox(&sandbox("b", &[]), "").await.unwrap();
}

fn journal(directory: &std::path::Path) -> Vec<String> {
    let text = std::fs::read_to_string(directory.join("node.jsonl")).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    lines.map(|line| format!("{} {}", line["event"].as_str().unwrap(), line["pod_uid"].as_str().unwrap())).collect()
}

#[tokio::test(start_paused = true)]
async fn containers_outlive_the_process() {
    let directory = tempfile::tempdir().unwrap();
    let first = FakeRuntime::open(directory.path(), "node").unwrap();
    let kept = start(&first, &sandbox("kept", &[])).await.unwrap();
    start(&first, &sandbox("removed", &[])).await.unwrap();
    let sandboxes = first.list_sandboxes(&Default::default()).await.unwrap();
    let removed = sandboxes.iter().find(|each| each.metadata.as_ref().unwrap().uid == "removed").unwrap();
    first.remove_sandbox(&removed.id).await.unwrap();
    assert_eq!(
        journal(directory.path())[3..],
        ["sandbox-started", "container-created", "container-started", "container-exited", "sandbox-removed"]
            .map(|event| format!("{event} removed"))
    );
    let job = start(&first, &sandbox("job", &[("exit-after", "1h")])).await.unwrap();
    first.state().journal = None;

    let path = directory.path().join("node.jsonl");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + "{\"unix_na").unwrap();
    let second = FakeRuntime::open(directory.path(), "node").unwrap();
    let all = Default::default();
    assert_eq!(second.list_sandboxes(&all).await.unwrap(), first.list_sandboxes(&all).await.unwrap());
    assert_eq!(second.list_containers(&all).await.unwrap(), first.list_containers(&all).await.unwrap());
    assert_eq!(second.events().recv().await.unwrap().pod_uid, "job");
    assert_eq!(second.container_status(&job).await.unwrap().reason, "Completed");
    assert_eq!(second.container_status(&kept).await.unwrap().state(), v1::ContainerState::ContainerRunning);
    assert_eq!(journal(directory.path()).last().unwrap(), "container-exited job");
}

#[tokio::test]
async fn a_damaged_journal_is_refused_and_kept() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.jsonl");
    for text in ["nonsense\n", "{\"unix_nanos\":1,\"event\":\"container-started\",\"id\":\"a\"}\n"] {
        std::fs::write(&path, text).unwrap();
        let error = FakeRuntime::open(directory.path(), "node").unwrap_err();
        assert!(error.to_string().starts_with("line 1: "), "{error}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
    }
}

#[tokio::test(start_paused = true)]
async fn calls_hang_while_the_file_exists() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = FakeRuntime::open(directory.path(), "node").unwrap();
    std::fs::write(directory.path().join("node.hang"), "").unwrap();
    let mut call = runtime.version();
    assert!(tokio::time::timeout(Duration::from_secs(10), &mut call).await.is_err());
    std::fs::remove_file(directory.path().join("node.hang")).unwrap();
    call.await.unwrap();
    assert_eq!(journal(directory.path()), ["hung ", "resumed "]);
}
