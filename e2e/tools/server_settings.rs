//! `fairlead snapshot` takes the S3 settings of this machine's server. The bucket is a mock that denies every request.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc;

const NOTE: &str = "using this server's settings for the bucket backups";
const DENIAL: &str = "<Error><Code>InvalidAccessKeyId</Code><Message>unknown key</Message></Error>";

/// Returns its address, and the head of each request.
fn denying_server() -> (String, mpsc::Receiver<String>) {
    let (listener, (sender, heads)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let head: String = lines.collect();
            let body = if head.starts_with("HEAD") { "" } else { DENIAL };
            sender.send(head).ok();
            write!(
                stream,
                "HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
            .ok();
        }
    });
    (address, heads)
}

#[test]
fn snapshot_uses_the_servers_settings_only_for_its_bucket_and_without_other_credentials() {
    let (directory, (address, heads)) = (tempfile::tempdir().unwrap(), denying_server());
    let (config, endpoint) = (directory.path().join("config.yaml"), format!("http://{address}"));
    let keys = "etcd-s3: true\netcd-s3-bucket: backups\netcd-s3-insecure: true\netcd-s3-secret-key: hunter2";
    std::fs::write(&config, format!("{keys}\netcd-s3-access-key: configured\netcd-s3-endpoint: {address}")).unwrap();
    let run = |url: &str, variables: &[(&str, &str)]| {
        let mut command = Command::new(crate::PROGRAM);
        command.args(["snapshot", "ls", url]).env_clear().env("HOME", directory.path());
        command.env("FAIRLEAD_CONFIG_FILE", &config).env("AWS_EC2_METADATA_DISABLED", "true");
        let output = command.envs(variables.iter().copied()).output().unwrap();
        (String::from_utf8(output.stderr).unwrap(), heads.try_iter().collect::<String>())
    };

    let (errors, requests) = run("s3://backups/prod", &[]);
    assert!(requests.contains("Credential=configured/"), "{errors}");
    assert!(
        errors.matches(NOTE).count() == 1 && errors.contains("etcd-s3-") && !errors.contains("hunter2"),
        "{errors}"
    );

    let server = [("AWS_ENDPOINT_URL", endpoint.as_str()), ("AWS_ALLOW_HTTP", "true")];
    let own = [server, [("AWS_ACCESS_KEY_ID", "own"), ("AWS_SECRET_ACCESS_KEY", "secret")]].concat();
    let (errors, requests) = run("s3://backups/prod", &own);
    assert!(requests.contains("Credential=own/") && !errors.contains(NOTE), "{errors}");

    let (errors, requests) = run("s3://backups-2/prod", &server);
    assert!(requests.is_empty() && errors.contains("no credentials"), "{errors}");
}
