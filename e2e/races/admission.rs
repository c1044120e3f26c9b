//! Changes of webhook configurations, and of a policy with its binding and parameters.

use anyhow::{Result, ensure};
use fairlead_apiserver_base::remote::mock::{self, Call, Mock};
use serde_json::{Value, json};

use super::crds::{self, CRD};
use super::server::{Apiserver, Files};
use super::{race, rounds, until};

pub(super) const CONFIGURATIONS: [&str; 2] = [
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
];
const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";

/// A webhook's response, by the name of the object.
pub(super) fn verdict(call: &Call, denies: impl Fn(&str) -> bool) -> mock::Reply {
    let review: Value = serde_json::from_str(&call.body).ok()?;
    let response = json!({"uid": review["request"]["uid"], "allowed": !denies(review["request"]["name"].as_str()?)});
    mock::json(json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
}

/// A webhook configuration of either kind, named `race`.
pub(super) fn configuration(files: &Files, url: &str, rule: &Value) -> Value {
    json!({"metadata": {"name": "race"}, "webhooks": [{
        "name": "race.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
        "clientConfig": {"url": url, "caBundle": files.ca_bundle()}, "rules": [rule],
    }]})
}

fn secrets() -> Value {
    json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]})
}

/// Whether a Secret of this name is admitted. Any outcome but that or a denial is an error.
async fn admits(server: &Apiserver, name: &str) -> Result<bool> {
    let secret = json!({"metadata": {"name": name}});
    let response = server.send("POST /api/v1/namespaces/default/secrets?dryRun=All", &secret).await?;
    ensure!(response.code == 201 || response.text.contains("denied"), "{name}: {response:?}");
    Ok(response.code == 201)
}

/// Every configuration admits `allowed` and denies `forbidden`.
async fn check_constant_verdict(server: &Apiserver, client: usize) -> Result<()> {
    let name = ["allowed", "forbidden"][client % 2];
    ensure!(admits(server, name).await? == (name == "allowed"), "{name} got the opposite verdict");
    Ok(())
}

/// Waits until `new` is denied, which has to end the denial of `old`.
async fn until_denied(server: &Apiserver, new: &str, old: &str) -> Result<()> {
    until(new, async || Ok(!admits(server, new).await?)).await?;
    ensure!(admits(server, old).await?, "{old} is still denied");
    Ok(())
}

#[tokio::test]
async fn a_webhook_that_is_reconfigured_never_lapses() -> Result<()> {
    let files = Files::new()?;
    let server = Apiserver::start(&files, "").await?;
    let deny = async |call: Call| verdict(&call, |name| name == "forbidden" || name == &call.path[1..]);
    let webhook = Mock::https(&files.ca, deny).await;
    let of_round = |round: usize| configuration(&files, &format!("{}/round-{round}", webhook.url), &secrets());
    for collection in CONFIGURATIONS {
        server.create(collection, &of_round(0)).await?;
        until_denied(&server, "round-0", "allowed").await?;
        let changes = async {
            for round in 1..=rounds(15) {
                server.patch(&format!("{collection}/race"), &of_round(round)).await?;
                until_denied(&server, &format!("round-{round}"), &format!("round-{}", round - 1)).await?;
            }
            anyhow::Ok(())
        };
        race(async |client| check_constant_verdict(&server, client).await, changes).await?;
        server.send(&format!("DELETE {collection}/race"), &Value::Null).await?.require(&[200])?;
        until("the webhook's removal", async || admits(&server, "forbidden").await).await?;
    }
    Ok(())
}

fn policy(round: usize) -> Value {
    let expression = format!("!(object.metadata.name in ['forbidden', 'round-{round}', string(params.spec.f0)])");
    json!({"metadata": {"name": "race"}, "spec": {
        "paramKind": {"apiVersion": "a.b/v1", "kind": "Foo"},
        "matchConstraints": {"resourceRules": [secrets()]}, "validations": [{"expression": expression}],
    }})
}

fn binding(parameter: &str) -> Value {
    let reference = json!({"name": parameter, "namespace": "default", "parameterNotFoundAction": "Allow"});
    json!({"metadata": {"name": "race"}, "spec": {"policyName": "race", "validationActions": ["Deny"], "paramRef": reference}})
}

#[tokio::test]
async fn a_policy_never_lapses_while_it_its_binding_and_its_parameters_change() -> Result<()> {
    let files = Files::new()?;
    let (server, parameters) = (Apiserver::start(&files, "").await?, ["even", "odd"]);
    crds::define(&server, &[crds::version(1, true, 0..=0)]).await?;
    for name in parameters {
        server.create(&crds::foos(1), &crds::object(1, name, &json!({"f0": "param-0"}))).await?;
    }
    server.create(POLICIES, &policy(0)).await?;
    server.create(BINDINGS, &binding("even")).await?;
    until_denied(&server, "param-0", "allowed").await?;
    let changes = async {
        for round in 1..=rounds(10) {
            // This replaces the store from which the parameters are read.
            server.patch(CRD, &json!({"spec": {"versions": [crds::version(1, true, 0..=round)]}})).await?;
            server.patch(&format!("{POLICIES}/race"), &policy(round)).await?;
            until_denied(&server, &format!("round-{round}"), &format!("round-{}", round - 1)).await?;
            let (parameter, denied) = (parameters[round % 2], format!("param-{round}"));
            server.patch(&format!("{}/{parameter}", crds::foos(1)), &json!({"spec": {"f0": denied}})).await?;
            server.patch(&format!("{BINDINGS}/race"), &binding(parameter)).await?;
            until_denied(&server, &denied, &format!("param-{}", round - 1)).await?;
        }
        anyhow::Ok(())
    };
    race(async |client| check_constant_verdict(&server, client).await, changes).await
}
