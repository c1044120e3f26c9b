//! The bootstrap signer: signs the kubeconfig in `kube-public/cluster-info` with each token, so that a joining node can trust it.

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::Selection;
use fairlead_client::typed::Lister;
use fairlead_typed::core_v1::{ConfigMap, Secret};
use ring::hmac;

use super::{WAIT_MAX, field, remaining, tokens};
use crate::Settings;

const NAMESPACE: &str = "kube-public";
const NAME: &str = "cluster-info";
const SIGNATURE_PREFIX: &str = "jws-kubeconfig-";

struct Signer {
    config_maps: Lister<ConfigMap>,
    tokens: Lister<Secret>,
    clock: Clock,
}

pub(crate) async fn run(context: Context, _: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<&'static str>("bootstrap_signer_queue", "bootstrap-signer")?;
    let selection = Selection { fields: format!("metadata.name={NAME}"), ..Selection::default() };
    let config_maps = context.partial_informer::<ConfigMap>(NAMESPACE, selection);
    let config_maps = controller.watch_partial(&config_maps, |_, queue| queue.add(NAME));
    let tokens = controller.watch_partial(&tokens(&context), |_, queue| queue.add(NAME));
    controller.run(1, Signer { config_maps, tokens, clock: context.clock() }).await
}

/// The ID and the secret of a well-formed token that may sign.
fn credentials(token: &Secret) -> Option<(&str, String)> {
    let id = token.name().strip_prefix("bootstrap-token-")?;
    let secret = field(token, "token-secret");
    let is_valid = id.len() == 6
        && id.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        && field(token, "token-id") == id
        && !secret.is_empty();
    (is_valid && field(token, "usage-bootstrap-signing") == "true").then_some((id, secret))
}

/// A JWS with detached content (RFC 7515, appendix F). kubeadm compares it as a string, so the header's form is fixed.
pub(super) fn signature(content: &str, id: &str, secret: &str) -> String {
    let header = BASE64_URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"HS256","kid":"{id}"}}"#));
    let message = format!("{header}.{}", BASE64_URL_SAFE_NO_PAD.encode(content));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), message.as_bytes());
    format!("{header}..{}", BASE64_URL_SAFE_NO_PAD.encode(tag))
}

impl Reconciler for Signer {
    type Key = &'static str;

    async fn reconcile(&self, _: &&'static str, writer: &Writer) -> Result<Next, Error> {
        let Some(old) = self.config_maps.named(NAMESPACE, NAME) else { return Ok(Next::Done) };
        let Some(kubeconfig) = old.data().get("kubeconfig") else { return Ok(Next::Done) };
        let (mut new, mut wait) = (old.to_mut(), WAIT_MAX);
        new.data_mut().retain(|key| !key.starts_with(SIGNATURE_PREFIX));
        for token in self.tokens.list() {
            let left = remaining(&token, self.clock.now()).unwrap_or(Duration::MAX);
            if let Some((id, secret)) = credentials(&token).filter(|_| !left.is_zero()) {
                new.data_mut().insert(format!("{SIGNATURE_PREFIX}{id}"), signature(kubeconfig, id, &secret));
                wait = wait.min(left);
            }
        }
        if new != *old {
            writer.update(&new).await?;
        }
        Ok(Next::After(wait))
    }
}
