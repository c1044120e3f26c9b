//! ClusterTrustBundle: certificates to trust, of one signer or of nobody in particular.
//!
//! Source: k8s.io/kubernetes `pkg/apis/certificates/validation/validation.go`, `pkg/apis/core/validation/names.go`
//! (`ValidateClusterTrustBundleName`), `pkg/registry/certificates/clustertrustbundle/strategy.go`.

use std::collections::BTreeMap;

use fairlead_api::field::Error;
use fairlead_api::object::Object;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::pem::{self, Block};
use super::signer;
use crate::check::{Cursor, names};
use crate::strategy::{Cell, Context, Errors, Strategy, Writes};

const BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct ClusterTrustBundle;

impl Strategy for ClusterTrustBundle {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn name_problems(&self, _: &str, _: bool) -> Vec<String> {
        // They depend on the signer: see `validate`.
        Vec::new()
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, metadata, mut errors) =
            (Cursor::field(object, "spec"), Cursor::field(object, "metadata"), Errors::new());
        let (signer, bundle) = (spec.get("signerName"), spec.get("trustBundle"));
        if !object.generate_name().is_empty() {
            let prefix = metadata.get("generateName");
            prefix.invalid_each(&mut errors, name_problems(prefix.text(), signer.text(), true));
        }
        if !object.name().is_empty() {
            let name = metadata.get("name");
            name.invalid_each(&mut errors, name_problems(name.text(), signer.text(), false));
        }
        if !signer.text().is_empty() {
            signer::name(&signer, &mut errors);
        }
        anchors(&bundle, &mut errors);
        errors
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        let mut errors = Errors::new();
        if spec.get("trustBundle").value() != before.get("trustBundle").value() {
            anchors(&spec.get("trustBundle"), &mut errors);
        }
        spec.get("signerName").immutable(&mut errors, &before.get("signerName"));
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let signer = spec.get("signerName");
        vec![object.name().into(), if signer.text().is_empty() { "<none>" } else { signer.text() }.into()]
    }
}

fn name_problems(name: &str, signer: &str, is_prefix: bool) -> Vec<String> {
    if signer.is_empty() {
        return match name.contains(':') {
            true => vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()],
            false => names::dns_subdomain(name, is_prefix),
        };
    }
    let prefix = format!("{}:", signer.replace('/', ":"));
    match name.strip_prefix(&prefix) {
        None => vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}")],
        Some(own) => names::dns_subdomain(own, is_prefix),
    }
}

fn anchors(bundle: &Cursor<'_>, errors: &mut Errors) {
    if bundle.text().len() > BYTES_MAX {
        return errors.push(Error::too_long(bundle.path(), BYTES_MAX));
    }
    let mut say = |said: String| errors.push(Error::invalid(bundle.path(), "<value omitted>", said));
    let (blocks, mut is_bad) = (pem::blocks(bundle.text().as_bytes()), false);
    let mut places: BTreeMap<&[u8], Vec<String>> = BTreeMap::new();
    for (at, block) in blocks.iter().enumerate() {
        if let Some(problem) = problem(block) {
            say(format!("entry {at} {problem}"));
            is_bad = true;
        }
        places.entry(&block.bytes).or_default().push(at.to_string());
    }
    if is_bad {
        return;
    }
    if blocks.is_empty() {
        say("at least one trust anchor must be provided".to_owned());
    }
    for places in places.values().filter(|places| places.len() > 1) {
        say(format!("duplicate trust anchor (indices [{}])", places.join(" ")));
    }
}

fn problem(block: &Block) -> Option<String> {
    if block.label != "CERTIFICATE" {
        return Some(format!("has bad block type: {}", block.label));
    }
    if block.has_headers {
        return Some("has PEM block headers".to_owned());
    }
    let Ok((_, certificate)) = X509Certificate::from_der(&block.bytes) else {
        return Some("does not parse as X.509".to_owned());
    };
    (!certificate.is_ca()).then(|| "does not have the CA bit set".to_owned())
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use crate::check::tables::each_is_shown;
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GROUP: &str = "certificates.k8s.io";

    fn pem(is_ca: bool) -> String {
        let mut params = CertificateParams::new(vec!["a".to_owned()]).unwrap();
        if is_ca {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
    }

    /// Text in YAML's double quotes.
    fn quoted(text: &str) -> String {
        format!("\"{}\"", text.replace("\r\n", "\n").replace('\n', "\\n"))
    }

    fn bundle(pem: &str) -> String {
        format!(
            "{{apiVersion: certificates.k8s.io/v1alpha1, kind: ClusterTrustBundle, metadata: {{name: 'a.io:b:c'}},
               spec: {{signerName: a.io/b, trustBundle: {}}}}}",
            quoted(pem)
        )
    }

    #[test]
    fn bad_bundles_are_refused_with_upstreams_words() {
        let (root, leaf) = (pem(true), pem(false));
        let said = |said: &str| format!("spec.trustBundle: Invalid value: \"<value omitted>\": {said}");
        let with = |text: &str| format!("spec.trustBundle = {}", quoted(text));
        each_is_refused(
            GROUP,
            "clustertrustbundles",
            &bundle(&root),
            &[
                (&with("none"), &said("at least one trust anchor must be provided")),
                (&with(&leaf), &said("entry 0 does not have the CA bit set")),
                (&with(&root.replace("CERTIFICATE", "KEY")), &said("entry 0 has bad block type: KEY")),
                (&with(&root.repeat(2)), &said("duplicate trust anchor (indices [0 1])")),
                (
                    "metadata.name = d",
                    "metadata.name: Invalid value: \"d\": ClusterTrustBundle for signerName a.io/b must be named with prefix a.io:b:",
                ),
            ],
        );
    }

    #[test]
    fn the_signer_stays() {
        each_change_is_refused(
            GROUP,
            "clustertrustbundles",
            Part::Main,
            &bundle(&pem(true)),
            &[("spec.signerName = a.io/c", "spec.signerName: Invalid value: \"a.io/c\": field is immutable")],
        );
    }

    #[test]
    fn rows_tell_the_signer() {
        each_is_shown(GROUP, "clustertrustbundles", &[(&bundle(&pem(true)), "a.io:b:c | a.io/b")]);
    }
}
