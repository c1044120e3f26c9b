//! CertificateSigningRequest: a request that a signer may grant once somebody approves. Who asks is the server's to say.
//!
//! The request must be signed by the key that it is for: nobody behind the apiserver looks again.
//! Source: k8s.io/kubernetes `pkg/apis/certificates/validation/validation.go`,
//! `pkg/registry/certificates/certificates/strategy.go`, `pkg/printers/internalversion/printers.go`.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::field::Error;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::table;
use fairlead_api::text::quote;
use fairlead_api::time::{Instant, Precision};
use fairlead_api::user::User;
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::der_parser::oid::Oid;
use x509_parser::oid_registry::{OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION};
use x509_parser::prelude::FromDer;

use super::{pem, signer};
use crate::check::{Cursor, names};
use crate::edit;
use crate::generic::keep;
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

const SECONDS_MIN: i64 = 600;
const LEGACY_SIGNER: &str = "kubernetes.io/legacy-unknown";
/// Conditions that are true or not there.
const VERDICTS: [&str; 3] = ["Approved", "Denied", "Failed"];
/// What only the part `approval` may say.
const APPROVAL: [&str; 2] = ["Approved", "Denied"];
const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

#[derive(Debug)]
pub(crate) struct SigningRequest;

impl Strategy for SigningRequest {
    fn name_problems(&self, name: &str, is_prefix: bool) -> Vec<String> {
        names::path_segment(name, is_prefix)
    }

    fn prepare_create(&self, context: &Context<'_>, object: &mut Object) {
        object.fields.remove("status");
        identify(object.fields.map_entry("spec"), context.user);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep(object, old, "spec");
        match context.part {
            Part::Status => {
                for verdict in APPROVAL {
                    keep_conditions(object, old, verdict);
                }
                stamp(object, old, context.now);
            }
            Part::Approval => {
                stamp(object, old, context.now);
                let conditions = edit::map(&mut object.fields, "status").and_then(|status| status.remove("conditions"));
                keep(object, old, "status");
                let status = object.fields.map_entry("status");
                status.remove("conditions");
                if let Some(conditions) = conditions {
                    status.insert("conditions", conditions);
                }
            }
            _ => keep(object, old, "status"),
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        judge(object, None)
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = judge(object, Some(old));
        let (status, before) = (Cursor::field(object, "status"), Cursor::field(old, "status"));
        let conditions = status.get("conditions");
        let count = |of: &Cursor<'_>, kind: &str| {
            of.get("conditions").items().filter(|each| each.get("type").text() == kind).count()
        };
        for verdict in VERDICTS.iter().filter(|verdict| count(&status, verdict) < count(&before, verdict)) {
            conditions.forbidden(&mut errors, format!("updates may not remove a condition of type {}", quote(verdict)));
        }
        if context.part != Part::Approval {
            for verdict in APPROVAL.iter().filter(|verdict| count(&status, verdict) > count(&before, verdict)) {
                conditions
                    .forbidden(&mut errors, format!("updates may not add a condition of type {}", quote(verdict)));
            }
        }
        let (certificate, issued) = (status.get("certificate"), before.get("certificate"));
        if certificate.value() != issued.value() && !issued.text().is_empty() {
            certificate.forbidden(&mut errors, "updates may not modify existing certificate content");
        }
        errors
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        match part {
            Part::Status => &[&["spec"], &["status", "conditions"]],
            Part::Approval => &[&["spec"], &["status", "certificate"]],
            _ => &[&["spec"], &["status"]],
        }
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let (signer, seconds) = (spec.get("signerName"), spec.get("expirationSeconds"));
        vec![
            object.name().into(),
            Cell::Age(object.creation_timestamp()),
            if signer.text().is_empty() { "<none>" } else { signer.text() }.into(),
            spec.get("username").text().into(),
            if seconds.is_present() { table::span(seconds.int()) } else { "<none>".to_owned() }.into(),
            state(&Cursor::field(object, "status")).into(),
        ]
    }
}

fn identify(spec: &mut Map, user: &User) {
    let texts = |texts: &[String]| Value::List(texts.iter().map(|text| Value::from(text.as_str())).collect());
    for (name, is_said, value) in [
        ("username", !user.name.is_empty(), Value::from(user.name.as_str())),
        ("uid", !user.uid.is_empty(), Value::from(user.uid.as_str())),
        ("groups", !user.groups.is_empty(), texts(&user.groups)),
        (
            "extra",
            !user.extra.is_empty(),
            Value::Map(user.extra.iter().map(|(name, values)| (name.clone(), texts(values))).collect()),
        ),
    ] {
        spec.remove(name);
        if is_said {
            spec.insert(name, value);
        }
    }
}

fn state(status: &Cursor<'_>) -> String {
    let conditions = status.get("conditions");
    let has = |kind: &str| conditions.items().any(|each| each.get("type").text() == kind);
    let verdict = match (has("Denied"), has("Approved")) {
        (true, _) => "Denied",
        (false, true) => "Approved",
        (false, false) => "Pending",
    };
    let failed = if has("Failed") { ",Failed" } else { "" };
    let issued = if status.get("certificate").text().is_empty() { "" } else { ",Issued" };
    format!("{verdict}{failed}{issued}")
}

fn conditions(object: &mut Object) -> impl Iterator<Item = &mut Map> {
    edit::map(&mut object.fields, "status").into_iter().flat_map(|status| status.maps_mut("conditions"))
}

fn old_conditions(old: &Object) -> &[Value] {
    let conditions = old.fields.get("status").and_then(|status| status.at(&["conditions"])?.as_list());
    conditions.unwrap_or_default()
}

/// Takes conditions of a type as they were, unless some came or went, which validation speaks of.
fn keep_conditions(object: &mut Object, old: &Object, kind: &str) {
    let is_so = |condition: &Map| condition.text("type") == Some(kind);
    let before: Vec<&Map> = old_conditions(old).iter().filter_map(Value::as_map).filter(|each| is_so(each)).collect();
    if conditions(object).filter(|each| is_so(each)).count() == before.len() {
        for (condition, before) in conditions(object).filter(|each| is_so(each)).zip(before) {
            *condition = before.clone();
        }
    }
}

/// Conditions that do not say since when they are so.
fn stamp(object: &mut Object, old: &Object, now: Instant) {
    let now = now.format(Precision::Seconds);
    for condition in conditions(object) {
        let same = old_conditions(old).iter().find(|before| {
            ["type", "status"].iter().all(|name| before.at(&[*name]) == condition.get(name))
                && before.at(&["lastTransitionTime"]).is_some()
        });
        let since = same.and_then(|before| before.at(&["lastTransitionTime"]).cloned());
        edit::fill(condition, "lastUpdateTime", now.as_str());
        edit::fill(condition, "lastTransitionTime", since.unwrap_or_else(|| now.as_str().into()));
    }
}

/// What a stored one may keep though it is no longer taken.
fn judge(object: &Object, old: Option<&Object>) -> Errors {
    let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
    let [request, usages, signer, seconds] =
        ["request", "usages", "signerName", "expirationSeconds"].map(|name| spec.get(name));
    if let Err(problem) = signed(request.text()) {
        request.invalid_whole(&mut errors, problem);
    }
    if usages.is_empty() {
        usages.required(&mut errors, "");
    }
    // The spec never changes: what is stored was judged.
    if old.is_none() {
        usages.items().for_each(|usage| usage.one_of(&mut errors, &USAGES));
        let mut seen = BTreeSet::new();
        for usage in usages.items().filter(|usage| !seen.insert(usage.text().to_owned())) {
            usage.duplicate(&mut errors);
        }
    }
    match signer.text() {
        LEGACY_SIGNER if old.is_none() => {
            signer.invalid(&mut errors, "the legacy signerName is not allowed via this API version");
        }
        _ => signer::name(&signer, &mut errors),
    }
    if seconds.is_present() && seconds.int() < SECONDS_MIN {
        seconds.invalid(&mut errors, "may not specify a duration less than 600 seconds (10 minutes)");
    }
    status(&Cursor::field(object, "status"), old, &mut errors);
    errors
}

fn status(status: &Cursor<'_>, old: Option<&Object>, errors: &mut Errors) {
    let before: Vec<&str> =
        old.map(old_conditions).unwrap_or_default().iter().filter_map(|each| each.at(&["type"])?.as_str()).collect();
    let was_both = before.contains(&"Approved") && before.contains(&"Denied");
    let was_double = before.iter().enumerate().any(|(at, kind)| before[..at].contains(kind));
    let (conditions, mut seen) = (status.get("conditions"), Vec::<String>::new());
    for condition in conditions.items() {
        let (kind, truth) = (condition.get("type"), condition.get("status"));
        let has = |kind: &str| seen.iter().any(|each| each == kind);
        if kind.text().is_empty() {
            kind.required(errors, "");
        }
        match VERDICTS.contains(&kind.text()) {
            true => truth.required_one_of(errors, &["True"]),
            false => truth.required_one_of(errors, &["False", "True", "Unknown"]),
        }
        let contradicts = kind.text() == "Approved" && has("Denied") || kind.text() == "Denied" && has("Approved");
        if contradicts && !was_both {
            let said = "Approved and Denied conditions are mutually exclusive";
            errors.push(Error::invalid(conditions.path(), kind.text(), said));
        }
        if has(kind.text()) && !was_double {
            kind.duplicate(errors);
        }
        seen.push(kind.text().to_owned());
    }
    let certificate = status.get("certificate");
    let stored = old.and_then(|old| old.fields.get("status")?.at(&["certificate"])?.as_str()).unwrap_or_default();
    if certificate.text() != stored
        && let Err(problem) = certificates(certificate.text())
    {
        errors.push(Error::invalid(certificate.path(), "<certificate data>", problem));
    }
}

/// Whether base64 of PEM is a request that its own key has signed.
fn signed(request: &str) -> Result<(), String> {
    let blocks = pem::blocks(&STANDARD.decode(request).unwrap_or_default());
    let block = blocks.first().filter(|block| block.label == "CERTIFICATE REQUEST");
    let block = block.ok_or("PEM block type must be CERTIFICATE REQUEST")?;
    let (_, parsed) = X509CertificationRequest::from_der(&block.bytes).map_err(|error| format!("x509: {error}"))?;
    let info = &parsed.certification_request_info;
    // x509-parser lacks P-521 and ECDSA with SHA-512; it alone verifies SHA-1, which Go still allows in requests.
    let is_signed = parsed.verify_signature().is_ok()
        || fairlead_tls::PublicKey::from_der(info.subject_pki.raw)
            .is_ok_and(|key| key.verifies_x509(&parsed.signature_algorithm, info.raw, &parsed.signature_value.data));
    is_signed.then_some(()).ok_or_else(|| unsigned(&info.subject_pki.algorithm.algorithm).to_owned())
}

/// What Go says of a wrong signature by a key of this kind.
fn unsigned(key: &Oid<'_>) -> &'static str {
    match key {
        key if *key == OID_PKCS1_RSAENCRYPTION => "crypto/rsa: verification error",
        key if *key == OID_KEY_TYPE_EC_PUBLIC_KEY => "x509: ECDSA verification failure",
        _ => "x509: Ed25519 verification failure",
    }
}

/// Whether base64 of PEM is nothing but certificates.
fn certificates(text: &str) -> Result<(), String> {
    if text.is_empty() {
        return Ok(());
    }
    let blocks = pem::blocks(&STANDARD.decode(text).unwrap_or_default());
    for block in &blocks {
        if block.label != "CERTIFICATE" {
            return Err(format!("only CERTIFICATE PEM blocks are allowed, found {}", quote(&block.label)));
        }
        if block.has_headers {
            return Err("no PEM block headers are permitted".to_owned());
        }
        if block.bytes.is_empty() {
            return Err("found CERTIFICATE PEM block containing 0 certificates".to_owned());
        }
        X509Certificate::from_der(&block.bytes).map_err(|_| "x509: malformed certificate")?;
    }
    if blocks.is_empty() { Err("must contain at least one CERTIFICATE PEM block".to_owned()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;
    use crate::check::tables::{created, each_is_shown, updated, yaml};
    use crate::check::testing::{each_change_is_refused, each_is_refused};

    const GROUP: &str = "certificates.k8s.io";
    const RESOURCE: &str = "certificatesigningrequests";

    fn request(rest: &str) -> String {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["a".to_owned()]).unwrap();
        let encoded = STANDARD.encode(params.serialize_request(&key).unwrap().pem().unwrap());
        format!(
            "{{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {{name: a}},
               spec: {{request: {encoded}, signerName: a.io/b, usages: [client auth]{rest}}}}}"
        )
    }

    /// A request that somebody has changed after it was signed.
    fn changed() -> String {
        let params = CertificateParams::new(vec!["a".to_owned()]).unwrap();
        let mut bytes = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().der().to_vec();
        let name = bytes.windows(5).position(|bytes| bytes == b"rcgen").expect("rcgen gives requests its name");
        bytes[name] = b'R';
        let (label, encoded) = ("CERTIFICATE REQUEST", STANDARD.encode(bytes));
        STANDARD.encode(format!("-----BEGIN {label}-----\n{encoded}\n-----END {label}-----\n"))
    }

    #[test]
    fn they_say_who_asked_and_not_who_they_like() {
        let user = User { name: "alice".into(), groups: vec!["g".into()], ..User::default() };
        let created = created(GROUP, RESOURCE, &user, &request(", username: root, uid: '0', extra: {a: [b]}"));
        let spec = created.fields.get("spec").unwrap();
        assert_eq!(spec.at(&["username"]), Some(&"alice".into()));
        assert_eq!(spec.at(&["groups"]), Some(&Value::List(vec!["g".into()])));
        assert_eq!((spec.at(&["uid"]), spec.at(&["extra"])), (None, None));
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let forged = STANDARD.encode("-----BEGIN CERTIFICATE-----\nYQ==\n-----END CERTIFICATE-----\n");
        let changed = changed();
        each_is_refused(
            GROUP,
            RESOURCE,
            &request(""),
            &[
                (
                    &format!("spec.request = {forged}"),
                    &format!("spec.request: Invalid value: \"{forged}\": PEM block type must be CERTIFICATE REQUEST"),
                ),
                ("spec.usages = []", "spec.usages: Required value"),
                ("spec.usages = [client auth, client auth]", "spec.usages[1]: Duplicate value: \"client auth\""),
                (
                    "spec.usages = [fishing]",
                    &format!(
                        "spec.usages[0]: Unsupported value: \"fishing\": supported values: {}",
                        USAGES.map(quote).join(", ")
                    ),
                ),
                ("spec.signerName -", "spec.signerName: Required value"),
                (
                    "spec.signerName = kubernetes.io/legacy-unknown",
                    "spec.signerName: Invalid value: \"kubernetes.io/legacy-unknown\": the legacy signerName is not allowed via this API \
                     version",
                ),
                ("spec.request -", "spec.request: Invalid value: null: PEM block type must be CERTIFICATE REQUEST"),
                (
                    "spec.request = YQ==",
                    "spec.request: Invalid value: \"YQ==\": PEM block type must be CERTIFICATE REQUEST",
                ),
                (
                    "spec.usages = [client auth, server auth, client auth, client auth]",
                    "spec.usages[2]: Duplicate value: \"client auth\"
                     spec.usages[3]: Duplicate value: \"client auth\"",
                ),
                (
                    "spec.signerName = a",
                    "spec.signerName: Invalid value: \"a\": must be a fully qualified domain and path of the form \
                     'example.com/signer-name'",
                ),
                (
                    "spec.signerName = a/b",
                    "spec.signerName: Invalid value: \"a\": should be a domain with at least two segments separated \
                     by dots",
                ),
                ("spec.signerName = a.io/", "spec.signerName: Invalid value: \"\": validating label \"\": <subdomain>"),
                (
                    "spec.signerName = /b",
                    "spec.signerName: Invalid value: \"\": validating label \"\": <label>
                     spec.signerName: Invalid value: \"\": should be a domain with at least two segments separated \
                     by dots",
                ),
                (
                    "spec.signerName = a.io/b/c",
                    "spec.signerName: Invalid value: \"a.io/b/c\": must be a fully qualified domain and path of the \
                     form 'example.com/signer-name'",
                ),
                (
                    "spec.signerName = A.io/b",
                    "spec.signerName: Invalid value: \"A.io\": validating label \"A\": <label>",
                ),
                (
                    "spec.signerName = a.io/B",
                    "spec.signerName: Invalid value: \"B\": validating label \"B\": <subdomain>",
                ),
                (
                    "spec.signerName = a_b.io/c..d",
                    "spec.signerName: Invalid value: \"a_b.io\": validating label \"a_b\": <label>
                     spec.signerName: Invalid value: \"c..d\": validating label \"\": <subdomain>",
                ),
                ("metadata.name = a/b", "metadata.name: Invalid value: \"a/b\": may not contain '/'"),
                (
                    &format!("spec.request = {changed}"),
                    &format!("spec.request: Invalid value: \"{changed}\": x509: ECDSA verification failure"),
                ),
                (
                    "spec = {request: '', usages: [any, any], signerName: '', expirationSeconds: 1}",
                    "spec.request: Invalid value: \"\": PEM block type must be CERTIFICATE REQUEST
                     spec.usages[1]: Duplicate value: \"any\"
                     spec.signerName: Required value
                     spec.expirationSeconds: Invalid value: 1: may not specify a duration less than 600 seconds (10 minutes)",
                ),
                (
                    "spec.expirationSeconds = 599",
                    "spec.expirationSeconds: Invalid value: 599: may not specify a duration less than 600 seconds (10 minutes)",
                ),
            ],
        );
    }

    #[test]
    fn verdicts_are_given_by_approval_alone_and_stay() {
        let (good, denied) = (request(""), "status.conditions = [{type: Denied, status: 'True'}]");
        let approved = good.replacen(
            "spec:",
            "status: {conditions: [{type: Approved, status: 'True'}], certificate: YQ==}, spec:",
            1,
        );
        each_change_is_refused(
            GROUP,
            RESOURCE,
            Part::Status,
            &good,
            &[
                (denied, "status.conditions: Forbidden: updates may not add a condition of type \"Denied\""),
                (
                    "status.conditions = [{type: Failed, status: 'False'}]",
                    "status.conditions[0].status: Unsupported value: \"False\": supported values: \"True\"",
                ),
                (
                    "status.certificate = YQ==",
                    "status.certificate: Invalid value: \"<certificate data>\": must contain at least one CERTIFICATE PEM block",
                ),
            ],
        );
        each_change_is_refused(GROUP, RESOURCE, Part::Approval, &good, &[(denied, "")]);
        each_change_is_refused(
            GROUP,
            RESOURCE,
            Part::Approval,
            &approved,
            &[
                (
                    "status.conditions -",
                    "status.conditions: Forbidden: updates may not remove a condition of type \"Approved\"",
                ),
                (
                    "status.conditions[1] = {type: Denied, status: 'True'}",
                    "status.conditions: Invalid value: \"Denied\": Approved and Denied conditions are mutually exclusive",
                ),
                ("status.certificate = Yg==", ""),
            ],
        );
        let both = updated(GROUP, RESOURCE, Part::Approval, &good, &approved);
        assert!(
            yaml(&both).contains("lastUpdateTime: \"2023-11-14T22:13:20Z\"")
                && !yaml(&both).contains("certificate: YQ")
        );
    }

    #[test]
    fn rows_tell_who_asked_and_how_it_ended() {
        let with = |status: &str| {
            request(", expirationSeconds: 3600").replacen("spec:", &format!("status: {status}, spec:"), 1)
        };
        each_is_shown(
            GROUP,
            RESOURCE,
            &[
                (&request(", username: u"), "a | <age> | a.io/b | u | <none> | Pending"),
                (
                    &with("{conditions: [{type: Approved}], certificate: YQ==}"),
                    "a | <age> | a.io/b |  | 60m | Approved,Issued",
                ),
                (
                    &with("{conditions: [{type: Failed}, {type: Denied}]}"),
                    "a | <age> | a.io/b |  | 60m | Denied,Failed",
                ),
            ],
        );
    }

    #[test]
    fn request_with_a_p521_key_is_verified() {
        let mut request = pem::blocks(include_bytes!("../../../../lib/tls/testdata/p521.csr")).remove(0);
        let check = |der: &[u8]| signed(&STANDARD.encode(fairlead_tls::pem::encode("CERTIFICATE REQUEST", der)));
        assert_eq!(check(&request.bytes), Ok(()));
        *request.bytes.last_mut().unwrap() ^= 1;
        assert_eq!(check(&request.bytes), Err("x509: ECDSA verification failure".to_owned()));
    }
}
