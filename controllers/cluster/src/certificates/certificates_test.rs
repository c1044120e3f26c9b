//! Approval, signing and cleanup of certificate requests.

use std::process::Command;

use fairlead_client::typed::Api;
use fairlead_harness::{Cluster, Running, crash_after_every_write, parse};
use fairlead_tls::{Certificate, pem};
use fairlead_typed::Kind as _;
use fairlead_typed::authorization_v1::SubjectAccessReview;
use fairlead_typed::certificates_v1::CertificateSigningRequest as Csr;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::authority::Authority;
use super::request::Request;
use super::{Signer, approver, condition};
use crate::support::start;

const CLIENT: &[&str] = &["digital signature", "client auth"];
const SERVER: &[&str] = &["digital signature", "key encipherment", "server auth"];
const NODE: (&str, &str) = ("system:nodes", "system:node:a");

fn csr(name: &str, signer: Signer, (group, user): (&str, &str), hosts: &[&str], usages: &[&str]) -> Csr {
    let mut params = CertificateParams::new(hosts.iter().map(|host| host.to_string()).collect::<Vec<_>>()).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, group);
    params.distinguished_name.push(DnType::CommonName, user);
    let request = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap();
    let mut csr = Csr::named("", name);
    csr.spec_mut().set_request(request.as_bytes());
    csr.spec_mut().set_signer_name(signer.name());
    csr.spec_mut().set_usages(usages.iter().copied());
    csr
}

async fn decide(cluster: &Cluster, name: &str, verdict: &str) {
    let mut csr = cluster.get::<Csr>(name);
    csr.status_mut().set_condition(condition(verdict, "Test", "", cluster.now()));
    Api::<Csr>::new(&cluster.client()).subresource("approval").update(&csr).await.unwrap();
}

fn authorize(cluster: &Cluster, allowed: bool) {
    let response = parse::<SubjectAccessReview>(&format!("status: {{allowed: {allowed}}}"));
    cluster.respond("subjectaccessreviews", Some(response.into_object()));
}

/// Writes a new CA that expires at the start of `year`.
fn write_authority(directory: &TempDir, year: i32) -> Certificate {
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let certificate = params.self_signed(&key).unwrap();
    std::fs::write(directory.path().join("ca.crt"), certificate.pem()).unwrap();
    std::fs::write(directory.path().join("ca.key"), key.serialize_pem()).unwrap();
    Certificate::from_der(certificate.der()).unwrap()
}

fn start_signing(cluster: &Cluster, directory: &TempDir, duration: &str) -> Running {
    let [certificate, key] = ["ca.crt", "ca.key"].map(|name| directory.path().join(name).display().to_string());
    let flags = [
        ("cluster-signing-cert-file", certificate.as_str()),
        ("cluster-signing-key-file", key.as_str()),
        ("cluster-signing-duration", duration),
    ];
    start(cluster, &["certificatesigningrequest-approving", "certificatesigningrequest-signing"], &flags)
}

fn issued(cluster: &Cluster, name: &str) -> Option<Certificate> {
    Certificate::from_pem(&cluster.get::<Csr>(name).status().certificate()).ok()
}

#[tokio::test(start_paused = true)]
async fn a_kubelet_request_is_approved_and_signed_through_crashes() {
    let directory = TempDir::new().unwrap();
    let authority = write_authority(&directory, 2060);
    let outcome = crash_after_every_write(async |cluster| {
        authorize(cluster, true);
        let mut request = csr("node", Signer::KubeletClient, NODE, &[], CLIENT);
        request.spec_mut().set_expiration_seconds(3600);
        cluster.create(request);
        let _running = start_signing(cluster, &directory, "8760h");
        cluster.advance(10).await;
        let certificate = issued(cluster, "node").unwrap();
        certificate.check_signature(&authority).unwrap();
        let reason = cluster.get::<Csr>("node").status().condition("Approved").unwrap().reason().to_owned();
        format!("{reason} {} {}", certificate.common_name(), certificate.not_after() - certificate.not_before())
    })
    .await;
    assert_eq!(outcome, "AutoApproved system:node:a 3900");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_signed_without_authorization_or_against_the_policy() {
    let (cluster, directory) = (Cluster::new(), TempDir::new().unwrap());
    write_authority(&directory, 2060);
    authorize(&cluster, false);
    cluster.create(csr("node", Signer::KubeletClient, NODE, &[], CLIENT));
    cluster.create(csr("admin", Signer::KubeletClient, ("system:masters", "system:node:a"), &[], CLIENT));
    cluster.create(csr("serving", Signer::KubeletServing, NODE, &["a.example.com", "10.0.0.1"], SERVER));
    let _running = start_signing(&cluster, &directory, "876000h");
    cluster.advance(10).await;
    assert!(cluster.list::<Csr>().iter().all(|csr| csr.status().conditions().is_empty()));
    authorize(&cluster, true);
    cluster.advance(30).await;
    assert_eq!(["node", "admin", "serving"].map(|name| issued(&cluster, name).is_some()), [true, false, false]);

    let rotated = write_authority(&directory, 2055);
    decide(&cluster, "admin", "Approved").await;
    decide(&cluster, "serving", "Approved").await;
    cluster.advance(1).await;
    let failed = cluster.get::<Csr>("admin");
    assert_eq!(failed.status().condition("Failed").unwrap().message(), "subject organization is not system:nodes");
    let serving = issued(&cluster, "serving").unwrap();
    serving.check_signature(&rotated).unwrap();
    assert_eq!((serving.not_after(), serving.ip_addresses().len()), (rotated.not_after(), 1));
    assert_eq!(serving.dns_names(), ["a.example.com"]);
}

#[test]
fn each_signer_rejects_what_it_may_not_sign() {
    for (signer, subject, hosts, usages, expected) in [
        (Signer::KubeletClient, ("system:nodes", "admin"), &[][..], CLIENT, "subject common name does not begin"),
        (Signer::KubeletClient, NODE, &["10.0.0.1"][..], CLIENT, "IP subjectAltNames are not allowed"),
        (Signer::KubeletClient, NODE, &[][..], SERVER, "usages did not match"),
        (Signer::KubeletServing, NODE, &[][..], SERVER, "DNS or IP subjectAltName is required"),
        (Signer::KubeletServing, NODE, &["a"][..], CLIENT, "usages did not match"),
        (Signer::ApiServerClient, NODE, &[][..], SERVER, "invalid usage for client certificate: server auth"),
        (Signer::ApiServerClient, NODE, &[][..], &CLIENT[..1], "missing required usage"),
    ] {
        let csr = csr("x", signer, subject, hosts, usages);
        let error = signer.check(&Request::parse(&csr.spec().request()).unwrap(), csr.spec().usages()).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn only_the_node_itself_can_use_the_renewal_permission() {
    let mut csr = csr("x", Signer::KubeletClient, NODE, &[], CLIENT);
    for (user, expected) in
        [("system:node:b", &["nodeclient"][..]), ("system:node:a", &["selfnodeclient", "nodeclient"])]
    {
        csr.spec_mut().set_username(user);
        assert_eq!(approver::permissions(&csr).iter().map(|(name, _)| *name).collect::<Vec<_>>(), expected);
        assert_eq!(approver::review(&csr, "nodeclient").spec().user(), user);
    }
}

#[test]
fn a_damaged_request_is_rejected_or_unchanged_in_meaning() {
    let text = csr("x", Signer::KubeletServing, NODE, &["a"], SERVER).spec().request();
    let (original, bytes) = (Request::parse(&text).unwrap(), pem::blocks(&text).remove(0).bytes);
    for index in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[index] ^= 1;
        if let Ok(request) = Request::parse(pem::encode("CERTIFICATE REQUEST", &damaged).as_bytes()) {
            assert_eq!(format!("{request:?}"), format!("{original:?}"));
        }
    }
}

#[test]
fn openssl_accepts_certificates_from_every_form_of_key_without_requested_extensions() {
    let directory = TempDir::new().unwrap();
    let run = |line: &str| Command::new("openssl").args(line.split(' ')).current_dir(&directory).output();
    if !run("version").is_ok_and(|output| output.stdout.starts_with(b"OpenSSL 3")) {
        return fairlead_dev::skip!("OpenSSL 3 is not installed");
    }
    let openssl = |line: &str| {
        let output = run(line).unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    };
    let read = |name: &str| std::fs::read(directory.path().join(name)).unwrap();
    openssl(
        "req -new -newkey rsa:2048 -nodes -keyout user.key -out user.csr -subj /O=one/O=two/CN=jane \
         -addext basicConstraints=critical,CA:TRUE -addext extendedKeyUsage=serverAuth -addext 1.2.3.4=ASN1:NULL",
    );
    let request = Request::parse(&read("user.csr")).unwrap();
    let csr = csr("x", Signer::ApiServerClient, NODE, &[], CLIENT);
    for generate in [
        "rsa -in user.key -traditional -out ca.key",
        "pkey -in user.key -out ca.key",
        "ecparam -genkey -name prime256v1 -out ca.key",
        "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out ca.key",
        "genpkey -algorithm ed25519 -out ca.key",
    ] {
        openssl(generate);
        openssl("req -x509 -key ca.key -out ca.crt -subj /O=a/O=b/DC=c/CN=kubernetes -addext keyUsage=keyCertSign");
        let authority = Authority::from_pem(&read("ca.crt"), &read("ca.key")).unwrap();
        let now = fairlead_client::clock::now().seconds;
        let text = authority.issue(&request, csr.spec().usages(), now, 86_400).unwrap();
        std::fs::write(directory.path().join("user.crt"), &text).unwrap();
        openssl("verify -purpose sslclient -CAfile ca.crt user.crt");
        let certificate = Certificate::from_pem(text.as_bytes()).unwrap();
        assert_eq!(certificate.organizations(), ["one", "two"]);
        let (_, parsed) = X509Certificate::from_der(certificate.der()).unwrap();
        assert!(!parsed.is_ca() && !parsed.extended_key_usage().unwrap().unwrap().value.server_auth);
        assert_eq!(parsed.extensions().len(), 4);
        assert!(authority.issue(&request, csr.spec().usages(), now + 40 * 86_400, 600).is_err());
    }
    assert!(Authority::from_pem(&read("ca.crt"), &read("user.key")).is_err());
}

#[tokio::test(start_paused = true)]
async fn old_requests_are_deleted_through_crashes() {
    let outcome = crash_after_every_write(async |cluster| {
        for name in ["failed", "pending"] {
            cluster.create(csr(name, Signer::ApiServerClient, NODE, &[], CLIENT));
        }
        cluster.edit_status::<Csr>("failed", |csr| {
            csr.status_mut().set_condition(condition("Failed", "Test", "", cluster.now()))
        });
        let _running = start(cluster, &["certificatesigningrequest-cleaner"], &[]);
        let mut left = Vec::new();
        for seconds in [3500, 200, 82_600, 200] {
            cluster.advance(seconds).await;
            left.push(cluster.list::<Csr>().len());
        }
        left
    })
    .await;
    assert_eq!(outcome, [2, 1, 1, 0]);
}
