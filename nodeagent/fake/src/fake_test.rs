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
