//! The signing controller: issues certificates for approved requests to the built-in signers.

use std::path::PathBuf;
use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::typed::Lister;
use fairlead_typed::certificates_v1::CertificateSigningRequest;

use super::authority::Authority;
use super::request::Request;
use super::{ACCOUNT, Signer, WORKERS, condition, has_condition, watch};
use crate::Settings;

const REQUESTED_SECONDS_MIN: i64 = 600;

struct Signing {
    requests: Lister<CertificateSigningRequest>,
    authorities: Vec<(Signer, PathBuf, PathBuf)>,
    lifetime_max: i64,
    clock: Clock,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let authorities = settings.signing.authorities().map_err(Error::Other)?;
    if authorities.is_empty() {
        return Ok(());
    }
    for (_, certificate, key) in &authorities {
        Authority::load(certificate, key).await.map_err(Error::Other)?;
    }
    let mut controller = context.controller::<Key>("certificate_signing", ACCOUNT)?;
    let requests = watch(&mut controller);
    let lifetime_max = settings.signing.duration.as_secs().try_into().unwrap_or(i64::MAX);
    controller.run(WORKERS, Signing { requests, authorities, lifetime_max, clock: context.clock() }).await
}

fn awaits_certificate(csr: &CertificateSigningRequest) -> bool {
    has_condition(csr, "Approved")
        && !has_condition(csr, "Denied")
        && !has_condition(csr, "Failed")
        && csr.status().certificate().is_empty()
}

impl Reconciler for Signing {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(csr) = self.requests.get(key).filter(|csr| awaits_certificate(csr)) else { return Ok(Next::Done) };
        let spec = csr.spec();
        let authority = self.authorities.iter().find(|(signer, ..)| signer.name() == spec.signer_name());
        let Some((signer, certificate_file, key_file)) = authority else { return Ok(Next::Done) };
        let (mut new, now) = (csr.to_mut(), self.clock.now());
        match Request::parse(&spec.request())
            .and_then(|request| signer.check(&request, spec.usages()).map(|()| request))
        {
            Err(message) => {
                new.status_mut().set_condition(condition("Failed", "SignerValidationFailure", &message, now))
            }
            Ok(request) => {
                // Read each time, so that a rotated CA takes effect without a restart.
                let authority = Authority::load(certificate_file, key_file).await.map_err(Error::Other)?;
                let requested = spec.expiration_seconds().unwrap_or(i64::MAX).max(REQUESTED_SECONDS_MIN);
                let issued = authority.issue(&request, spec.usages(), now.seconds, requested.min(self.lifetime_max));
                new.status_mut().set_certificate(issued.map_err(Error::Other)?.as_bytes());
            }
        }
        writer.update_status(&new).await?;
        Ok(Next::Done)
    }
}
