//! The cleaner: deletes a request an hour after its outcome, a day after it stalled, or when its certificate expires.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::DeleteOptions;
use fairlead_client::typed::Lister;
use fairlead_tls::Certificate;
use fairlead_typed::certificates_v1::CertificateSigningRequest;
use fairlead_typed::{Instant, InstantExt as _, Kind as _};

use super::{ACCOUNT, watch};
use crate::Settings;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

struct Cleaner {
    requests: Lister<CertificateSigningRequest>,
    clock: Clock,
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("certificate_cleaner", ACCOUNT)?;
    let requests = watch(&mut controller);
    controller.run(1, Cleaner { requests, clock: context.clock() }).await
}

fn deadline(csr: &CertificateSigningRequest) -> Option<Instant> {
    let after = |name, seconds| Some(csr.status().condition(name)?.last_update_time()?.plus_seconds(seconds));
    let certificate = csr.status().certificate();
    let is_pending = csr.status().conditions().is_empty();
    let deadlines = [
        csr.creation_timestamp().filter(|_| is_pending).map(|created| created.plus_seconds(DAY)),
        after("Approved", if certificate.is_empty() { DAY } else { HOUR }),
        after("Denied", HOUR),
        after("Failed", HOUR),
        Certificate::from_pem(&certificate).ok().map(|issued| Instant { seconds: issued.not_after(), nanos: 0 }),
    ];
    deadlines.into_iter().flatten().min()
}

impl Reconciler for Cleaner {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(csr) = self.requests.get(key).filter(|csr| !csr.is_terminating()) else { return Ok(Next::Done) };
        let Some(wait) = deadline(&csr).map(|deadline| deadline.since(self.clock.now())) else { return Ok(Next::Done) };
        if !wait.is_zero() {
            return Ok(Next::After(wait));
        }
        let resource_version = csr.resource_version().to_owned();
        writer.delete_with(&*csr, DeleteOptions { resource_version, ..DeleteOptions::default() }).await?;
        Ok(Next::Done)
    }
}
