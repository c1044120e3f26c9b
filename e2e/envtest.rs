//! `fairlead envtest`, and its programs started as controller-runtime's envtest starts them.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};

use anyhow::Result;
use fairlead_apiserver_base::remote::Remote;
use fairlead_apiserver_base::remote::mock::{Ca, eventually};
use fairlead_chaos_tests::cluster::process::Port;
use tokio::process::Command;

const FAIRLEAD: &str = env!("CARGO_BIN_EXE_fairlead");

async fn make_assets(root: &Path) -> Result<Output> {
    Ok(Command::new(FAIRLEAD).args(["envtest", "bin/assets"]).current_dir(root).env("PATH", ".").output().await?)
}

#[tokio::test]
async fn links_are_replaced_and_files_are_kept() -> Result<()> {
    let root = tempfile::tempdir()?;
    let (assets, program) = (root.path().canonicalize()?.join("bin/assets"), fs::canonicalize(FAIRLEAD)?);
    let first = make_assets(root.path()).await?;
    assert_eq!(String::from_utf8(first.stdout)?, format!("{}\n", assets.display()));
    assert!(String::from_utf8(first.stderr)?.contains("kubectl is not on PATH"));

    std::os::unix::fs::symlink(FAIRLEAD, root.path().join("kubectl"))?;
    fs::remove_file(assets.join("etcd"))?;
    std::os::unix::fs::symlink("moved", assets.join("etcd"))?;
    assert!(make_assets(root.path()).await?.status.success());
    let targets: Vec<_> = fs::read_dir(&assets)?.map(|entry| entry?.path().canonicalize()).collect::<Result<_, _>>()?;
    assert_eq!(targets, vec![program; 3]);

    fs::remove_file(assets.join("etcd"))?;
    fs::write(assets.join("etcd"), "another program")?;
    let refused = make_assets(root.path()).await?;
    assert!(!refused.status.success() && String::from_utf8(refused.stderr)?.contains("is not a link"));
    assert_eq!(fs::read_to_string(assets.join("etcd"))?, "another program");
    Ok(())
}

#[tokio::test]
async fn the_programs_become_healthy_with_envtests_flags() -> Result<()> {
    let (root, ca) = (tempfile::tempdir()?, Ca::new());
    make_assets(root.path()).await?;
    let leaf = ca.issue("apiserver", &["127.0.0.1"]);
    fs::write(root.path().join("apiserver.crt"), leaf.certificate.pem())?;
    fs::write(root.path().join("apiserver.key"), leaf.key.serialize_pem())?;
    let ports = [Port::reserve()?, Port::reserve()?, Port::reserve()?];
    let [store, peer, api] = ports.each_ref().map(Port::address);
    let etcd = format!(
        "--data-dir=data --listen-peer-urls=http://{peer} --listen-client-urls=http://{store} \
         --advertise-client-urls=http://{store} --unsafe-no-fsync=true"
    );
    let apiserver = format!(
        "--allow-privileged=true --authorization-mode=RBAC --bind-address=127.0.0.1 --cert-dir=. --secure-port={} \
         --disable-admission-plugins=ServiceAccount --etcd-servers=http://{store} --service-account-issuer=https://{api}/ \
         --service-account-key-file=apiserver.crt --service-account-signing-key-file=apiserver.key \
         --service-cluster-ip-range=10.0.0.0/24",
        api.port()
    );
    let mut processes = Vec::new();
    for (name, flags, probed) in [("etcd", etcd, "--unsafe-no-fsync"), ("kube-apiserver", apiserver, "--insecure-port")]
    {
        let command = || Command::new(root.path().join("bin/assets").join(name));
        // envtest passes this flag only if the help text lists it.
        let help = String::from_utf8(command().arg("--help").output().await?.stdout)?;
        assert_eq!(help.lines().any(|line| line.trim_start().starts_with(probed)), flags.contains(probed), "{probed}");
        processes
            .push(command().args(flags.split(' ')).current_dir(&root).stdin(Stdio::null()).kill_on_drop(true).spawn()?);
    }
    let remote = Remote::new(Some(ca.pem().as_bytes()), None)?;
    let probe = http::Request::get(format!("https://{api}/healthz")).body(bytes::Bytes::new())?;
    assert!(eventually(async || remote.send(probe.clone()).await.is_ok_and(|it| it.status().is_success())).await);
    Ok(())
}
