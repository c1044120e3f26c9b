//! Who asks, by the flags of authentication, and what is answered about it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_api::gvk::GroupResource;

use super::reload::{File, follow_together};
use super::tasks::{Tasks, Until};
use super::{Error, content, read};
use crate::answer::Answer;
use crate::api::Answers;
use crate::authn::bootstrap_token::BootstrapTokens;
use crate::authn::certificate::{Authorities, Certificates};
use crate::authn::configuration::Configuration;
use crate::authn::oidc::Oidc;
use crate::authn::reviews::{SelfReview, TokenReview};
use crate::authn::service_account::{
    Discovery, Issuer, KeySet, Keys, PrivateKey, PublicKey, ServiceAccounts, TokenRequests, WithoutLookup,
};
use crate::authn::token_file::TokenFile;
use crate::authn::webhook::WebhookTokens;
use crate::authn::{
    Anonymous, Authenticator, Bearer, Cached, Chain, Changing, FrontProxy, NodeCertificates, TokenChain, Tokens,
};
use crate::authz::{AccessReview, Authorizer, RulesReview, Whose};
use crate::bootstrap::ReloadedCas;
use crate::config::{Authentication, RequestHeader};
use crate::metrics::Metrics;
use crate::objects::Objects;
use crate::registry::world::{Real, World};
use crate::remote::Remote;

/// What is known about users.
pub(super) struct Who {
    pub(super) authenticator: Arc<dyn Authenticator>,
    pub(super) audiences: Vec<String>,
    pub(super) answers: Answers,
    /// How others verify our tokens.
    pub(super) documents: Option<Discovery>,
    pub(super) cas: ReloadedCas,
}

/// Who issues tokens, if no flag says it. Source: kubeadm.
const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

const SIGNING_KEY_FLAG: &str = "service-account-signing-key-file";
const KEY_FLAG: &str = "service-account-key-file";

fn read_keys(signing: &Path, trusted: &[PathBuf]) -> Result<KeySet, Error> {
    let key = PrivateKey::read(&read(SIGNING_KEY_FLAG, signing)?);
    let mut keys =
        KeySet { signing: key.map_err(|error| content(SIGNING_KEY_FLAG, signing, error))?, trusted: Vec::new() };
    for path in trusted {
        keys.trusted
            .extend(PublicKey::read_all(&read(KEY_FLAG, path)?).map_err(|error| content(KEY_FLAG, path, error))?);
    }
    if keys.trusted.is_empty() {
        keys.trusted.push(keys.signing.public.clone());
    }
    Ok(keys)
}

/// The keys of ServiceAccount tokens, replaced whenever one of their files changes.
fn account_keys(settings: &Authentication, tasks: &mut Tasks) -> Result<Keys, Error> {
    let accounts = &settings.service_accounts;
    let (signing, trusted) = (accounts.signing_key.clone().unwrap_or_default(), accounts.keys.clone());
    let files = [(SIGNING_KEY_FLAG, &signing)].into_iter().chain(trusted.iter().map(|path| (KEY_FLAG, path)));
    let files = files.map(|(flag, path)| File::read(flag, path)).collect::<Result<_, _>>()?;
    let keys = Keys::new(read_keys(&signing, &trusted)?);
    let reloaded = keys.clone();
    follow_together(files, tasks, move || read_keys(&signing, &trusted).map(|next| reloaded.replace(next)));
    Ok(keys)
}

/// What authentication needs of the rest.
pub(super) struct Around<'a> {
    pub(super) objects: &'a Arc<dyn Objects>,
    pub(super) authorizer: &'a Arc<dyn Authorizer>,
    pub(super) metrics: &'a Metrics,
    /// Where clients reach us.
    pub(super) advertised: SocketAddr,
}

/// As the settings say; what no flag names must have been made before.
pub(super) fn authentication(settings: &Authentication, around: &Around<'_>, tasks: &mut Tasks) -> Result<Who, Error> {
    let Around { objects, authorizer, metrics, advertised } = around;
    let (accounts, world) = (&settings.service_accounts, Arc::new(Real) as Arc<dyn World>);
    let issuers = if accounts.issuers.is_empty() { vec![ISSUER.to_owned()] } else { accounts.issuers.clone() };
    let audiences = if settings.audiences.is_empty() { issuers.clone() } else { settings.audiences.clone() };
    let (keys, issuer) = (account_keys(settings, tasks)?, issuers.first().cloned().unwrap_or_default());
    let jwks_uri = accounts.jwks_uri.as_deref().unwrap_or_default();
    let documents = Discovery::new(&issuer, jwks_uri, &advertised.to_string(), keys.clone());
    let documents = documents.inspect_err(|error| tracing::warn!(%error, "not serving the OpenID discovery document and JWKS of ServiceAccount tokens")).ok();
    let by_flag = if settings.anonymous { Anonymous::Always } else { Anonymous::Never };
    let of_file = settings.file.as_ref().map(|path| issuers_of(path, settings, &issuers, &audiences, metrics, tasks));
    let (others, anonymous) = of_file.transpose()?.unzip();
    let known = ServiceAccounts {
        issuers,
        keys: keys.clone(),
        audiences: audiences.clone(),
        objects: Arc::clone(objects),
        world: Arc::clone(&world),
    };
    if accounts.extends && accounts.life_max.is_some() {
        tracing::warn!(
            "tokens that are injected into pods live a year despite --service-account-max-token-expiration; \
             set --service-account-extend-token-expiration=false to limit them too"
        );
    }
    let requests = TokenRequests {
        issuer: Issuer { url: issuer, keys },
        audiences: audiences.clone(),
        expiration_seconds_max: accounts.life_max.and_then(|life| i64::try_from(life.as_secs()).ok()),
        extend: accounts.extends,
        objects: Arc::clone(objects),
        world: Arc::clone(&world),
    };
    let tokens = tokens(settings, &audiences, objects, &world, known, others)?;
    let bearer = Arc::new(Bearer::new(tokens, audiences.clone()).counted(&metrics.access));

    let mut authenticators: Vec<Arc<dyn Authenticator>> = Vec::new();
    let mut cas = ReloadedCas::default();
    if let Some(header) = &settings.request_header {
        let authorities = authorities("requestheader-client-ca-file", &header.client_ca, &world, tasks)?;
        cas.request_header = Some(authorities.clone());
        authenticators.push(Arc::new(front_proxy(header, authorities)));
    }
    if let Some(path) = &settings.client_ca {
        let authorities = authorities("client-ca-file", path, &world, tasks)?;
        cas.client = Some(authorities.clone());
        let certificates = Certificates::new(authorities);
        authenticators
            .push(Arc::new(NodeCertificates::new(certificates.counted(&metrics.access), Arc::clone(objects))));
    }
    authenticators.push(Arc::clone(&bearer) as Arc<dyn Authenticator>);
    let answers = answers(authorizer, bearer, requests, world);
    let anonymous = anonymous.flatten().unwrap_or(by_flag);
    Ok(Who { authenticator: Arc::new(Chain { authenticators, anonymous }), audiences, answers, documents, cas })
}

/// The issuers that a file names, followed as it changes, and what it says of strangers.
fn issuers_of(
    path: &Path,
    settings: &Authentication,
    own: &[String],
    audiences: &[String],
    metrics: &Metrics,
    tasks: &mut Tasks,
) -> Result<(Arc<Changing>, Option<Anonymous>), Error> {
    let file = File::read("authentication-config", path)?;
    let (own, audiences) = (own.to_vec(), audiences.to_vec());
    let make = move |read: Configuration| {
        let oidc = |rules| {
            Oidc::of_rules(rules, audiences.clone(), Arc::new(Real)).map(|oidc| Arc::new(oidc) as Arc<dyn Tokens>)
        };
        read.issuers.into_iter().map(oidc).collect::<Result<_, _>>().map(TokenChain)
    };
    let bad = |error: &dyn std::fmt::Display| content("authentication-config", path, error);
    let read = Configuration::read(&file.text, &own).map_err(|error| bad(&error))?;
    let anonymous = read.anonymous.clone();
    if anonymous.is_some() && settings.is_anonymous_given {
        let why = "anonymous: Forbidden: --anonymous-auth flag cannot be set when anonymous field is configured in authentication \
                   configuration file";
        return Err(bad(&why));
    }
    let issuers = Arc::<Changing>::default();
    issuers.replace(make(read).map_err(|error| bad(&error))?);
    let (replaced, before) = (Arc::clone(&issuers), anonymous.clone());
    let apply = move |text: &[u8]| {
        let read = Configuration::read(text, &own).map_err(|error| error.to_string())?;
        read.check_anonymous(before.as_ref()).map_err(|error| error.to_string())?;
        replaced.replace(make(read).map_err(|error| error.to_string())?);
        Ok::<_, String>(())
    };
    let reloads = metrics.authentication_reloads.clone();
    tasks.add(Until::Drained, |end| file.follow(reloads, apply, end));
    Ok((issuers, anonymous))
}

/// The CAs of a file, replaced whenever the file changes.
fn authorities(
    flag: &'static str,
    path: &Path,
    world: &Arc<dyn World>,
    tasks: &mut Tasks,
) -> Result<Authorities, Error> {
    let file = File::read(flag, path)?;
    let authorities = Authorities::new(&file.text, Arc::clone(world)).map_err(|error| content(flag, path, error))?;
    let reloaded = authorities.clone();
    tasks.add(Until::Drained, |end| file.follow(None, move |pem| reloaded.replace(pem), end));
    Ok(authorities)
}

fn tokens(
    settings: &Authentication,
    audiences: &[String],
    objects: &Arc<dyn Objects>,
    world: &Arc<dyn World>,
    accounts: ServiceAccounts,
    others: Option<Arc<Changing>>,
) -> Result<TokenChain, Error> {
    let mut all: Vec<Arc<dyn Tokens>> = Vec::new();
    if let Some(path) = &settings.tokens {
        let flag = "token-auth-file";
        let text = String::from_utf8(read(flag, path)?).map_err(|error| content(flag, path, error))?;
        all.push(Arc::new(TokenFile::read(&text, audiences.to_vec()).map_err(|error| content(flag, path, error))?));
    }
    match settings.service_accounts.lookup {
        true => all.push(Arc::new(accounts)),
        false => all.push(Arc::new(WithoutLookup(accounts))),
    }
    if settings.bootstrap_tokens {
        let (objects, world) = (Arc::clone(objects), Arc::clone(world));
        all.push(Arc::new(BootstrapTokens { objects, world, audiences: audiences.to_vec() }));
    }
    if let Some((settings, authorities)) = &settings.oidc {
        let flag = "oidc-ca-file";
        let pem = authorities.as_ref().map(|path| read(flag, path)).transpose()?;
        let remote = Remote::new(pem.as_deref(), None);
        let remote = remote.map_err(|error| content(flag, authorities.as_deref().unwrap_or(Path::new("")), error))?;
        let oidc = Oidc::new(settings.clone(), remote, audiences.to_vec(), Arc::clone(world));
        all.push(Arc::new(oidc.map_err(|error| content("oidc-issuer-url", Path::new(""), error))?));
    }
    // Before the webhook, which would see their tokens.
    all.extend(others.map(|issuers| issuers as Arc<dyn Tokens>));
    if let Some(webhook) = &settings.webhook {
        let read = crate::webhook::Webhook::read(&webhook.config);
        let flag = "authentication-token-webhook-config-file";
        let (accepted_ttl, unknown_ttl) = webhook.kept;
        let webhook = read.map_err(|error| content(flag, &webhook.config, error))?.of_version(&webhook.version);
        let tokens = WebhookTokens { webhook, audiences: audiences.to_vec() };
        all.push(Arc::new(Cached::new(tokens, accepted_ttl, unknown_ttl)));
    }
    Ok(TokenChain(all))
}

fn front_proxy(header: &RequestHeader, authorities: Authorities) -> FrontProxy {
    FrontProxy {
        authorities,
        allowed_names: header.allowed_names.clone(),
        user_headers: header.username_headers.clone(),
        uid_headers: header.uid_headers.clone(),
        group_headers: header.group_headers.clone(),
        extra_prefixes: header.extra_prefixes.clone(),
    }
}

/// Who answers reviews and requests for tokens.
pub(super) fn answers(
    authorizer: &Arc<dyn Authorizer>,
    tokens: Arc<Bearer>,
    requests: TokenRequests,
    world: Arc<dyn World>,
) -> Answers {
    const AUTHENTICATION: &str = "authentication.k8s.io";
    const AUTHORIZATION: &str = "authorization.k8s.io";
    let access = |whose| Arc::new(AccessReview { authorizer: Arc::clone(authorizer), whose }) as Arc<dyn Answer>;
    let all: [(&'static str, &'static str, &'static str, Arc<dyn Answer>); 7] = [
        (AUTHENTICATION, "tokenreviews", "", Arc::new(TokenReview { tokens })),
        (AUTHENTICATION, "selfsubjectreviews", "", Arc::new(SelfReview { world })),
        (AUTHORIZATION, "subjectaccessreviews", "", access(Whose::Anybodys)),
        (AUTHORIZATION, "localsubjectaccessreviews", "", access(Whose::AnybodysHere)),
        (AUTHORIZATION, "selfsubjectaccessreviews", "", access(Whose::Own)),
        (AUTHORIZATION, "selfsubjectrulesreviews", "", Arc::new(RulesReview { authorizer: Arc::clone(authorizer) })),
        ("", "serviceaccounts", "token", Arc::new(requests)),
    ];
    all.into_iter()
        .map(|(group, resource, part, answer)| ((GroupResource::of(group, resource), part.to_owned()), answer))
        .collect()
}
