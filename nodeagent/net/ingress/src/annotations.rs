//! What the annotations of other ingress controllers mean for an Ingress, HTTPRoute or Service. No I/O.
//!
//! One that protects the backend is enforced, or the object is not served. They are recognized by parts of their names, so that
//! the variants of each controller count too.

use fairlead_api::object::Object;

/// Lists, with commas, the annotations that an object can do without.
pub(crate) const IGNORE: &str = "fairlead.io/ignore-annotations";

/// Parts of the prefixes of other controllers.
const CONTROLLERS: &str = "ingress. nginx. haproxy traefik konghq.com projectcontour.io apisix zalando.org bunkerweb \
    higress.io ngrok.com getambassador.io networking.gke.io";
/// How the annotations begin that their controllers also read on a Service or an HTTPRoute.
const BEYOND_INGRESSES: &str =
    "konghq.com/ haproxy ingress.kubernetes.io/ alb.ingress. traefik.ingress.kubernetes.io/service.";
/// Parts of the names of protections, without their punctuation.
const PROTECTIONS: &str = "auth jwt oidc apikey whitelist allow deny blacklist block sourcerange cidrs accesscontrol \
    limit security waf owasp protect snippet middleware plugin polic filter predicate configbackend configfrontend \
    passthrough proxyssl serverssl serverca sslservices securebackend secureverify clientca ciphers sslprotocols \
    tlsoptions tlsminimum hideheaders methods conditions routeacl";
/// The names that ask for HTTPS only, with the value `true`.
const HTTPS_ONLY: &str = "forcesslredirect redirecttohttps forcehttps httptohttps routertls";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    Ignored,
    /// Plain HTTP must not reach the backend.
    HttpsOnly,
    /// A protection that we lack.
    Unenforceable,
}

/// `None` for an annotation that is not for an ingress controller.
pub(crate) fn meaning(key: &str, value: &str, has_tls: bool) -> Option<Meaning> {
    let (prefix, name) = key.split_once('/').unwrap_or((key, key));
    if !CONTROLLERS.split(' ').any(|part| prefix.contains(part)) && key != "kubernetes.io/ingress.allow-http" {
        return None;
    }
    let (name, value) = (name.replace(['-', '_', '.'], "").to_ascii_lowercase(), value.trim().to_ascii_lowercase());
    let items = || value.split(',').map(str::trim);
    let has = |parts: &str| parts.split(' ').any(|part| name.contains(part));
    let when = |condition, meaning| if condition { meaning } else { Meaning::Ignored };
    Some(match name.as_str() {
        "ingressallowhttp" => when(value == "false", Meaning::HttpsOnly),
        _ if key.starts_with("konghq.com/headers.") => Meaning::Unenforceable,
        // Kong's settings for load balancing.
        "upstreampolicy" => Meaning::Ignored,
        _ if ["", "false", "off"].contains(&value.as_str()) || has("cors") => Meaning::Ignored,
        "sslredirect" => when(has_tls, Meaning::HttpsOnly),
        "routerentrypoints" | "protocols" if items().any(|it| ["web", "http", "grpc"].contains(&it)) => {
            Meaning::Ignored
        }
        "routerentrypoints" | "protocols" if items().any(|it| ["websecure", "https", "grpcs"].contains(&it)) => {
            Meaning::HttpsOnly
        }
        "routerentrypoints" => Meaning::Unenforceable,
        "backendprotocol" | "protocol" | "upstreamscheme" => {
            when(value.ends_with('s') && value != "ws" || value.ends_with("ssl"), Meaning::Unenforceable)
        }
        "scheme" => when(value == "internal", Meaning::Unenforceable),
        _ if HTTPS_ONLY.split(' ').any(|each| each == name) => Meaning::HttpsOnly,
        // cert-manager's Ingresses for ACME challenges have such a list.
        _ if has("whitelist allowlist") && items().any(|range| range == "0.0.0.0/0") => Meaning::Ignored,
        _ => when(has(PROTECTIONS), Meaning::Unenforceable),
    })
}

pub(crate) fn is_waived(object: &Object, key: &str) -> bool {
    let waived = fairlead_typed::metadata(object).annotations().get(IGNORE);
    waived.is_some_and(|keys| keys.split(',').any(|it| it.trim() == key))
}

/// The names of an object's annotations that have the `wanted` meaning, without those that it can do without.
pub(crate) fn with_meaning(object: &Object, wanted: Meaning, has_tls: bool) -> Vec<&str> {
    let all = fairlead_typed::metadata(object).annotations();
    let chosen =
        all.iter().filter(|(key, value)| !is_waived(object, key) && meaning(key, value, has_tls) == Some(wanted));
    chosen.map(|(key, _)| key).collect()
}

/// Fails if a Service or an HTTPRoute asks for a protection that we lack.
pub(crate) fn check(object: &Object) -> Result<(), String> {
    let mut lacking = with_meaning(object, Meaning::Unenforceable, false);
    lacking.retain(|key| BEYOND_INGRESSES.split(' ').any(|start| key.starts_with(start)));
    if lacking.is_empty() { Ok(()) } else { Err(advice(&lacking.join(", "))) }
}

pub(crate) fn advice(lacking: &str) -> String {
    format!(
        "these annotations cannot be enforced: {lacking}; to serve without them, list them in the annotation {IGNORE}"
    )
}

/// Whether a protection also covers what other Ingresses serve on the same host.
pub(crate) fn covers_host(key: &str) -> bool {
    ["auth-tls", "client-ca", "server-snippet", "passthrough", "tls.options"].iter().any(|part| key.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protections_are_told_from_tuning() {
        let protections = "nginx~/auth-url=x nginx~/auth-tls-secret=x nginx~/whitelist-source-range=10.0.0.0/8 \
            nginx~/denylist-source-range=0.0.0.0/0 nginx~/server-snippet=x nginx~/enable-modsecurity=true nginx~/limit-rps=1 \
            nginx~/backend-protocol=HTTPS nginx~/ssl-passthrough=true traefik~/router.middlewares=x alb~/inbound-cidrs=x \
            traefik~/router.entrypoints=internal ingress.kubernetes.io/auth-type=basic nginx.org/basic-auth-secret=x \
            haproxy.org/allow-list=x konghq.com/plugins=x ingress.pomerium.io/policy=x zalando.org/skipper-filter=x \
            konghq.com/methods=GET konghq.com/headers.x-key=x alb~/conditions.web=x haproxy.org/route-acl=x";
        let https_only = "nginx~/force-ssl-redirect=true traefik~/router.tls=true traefik~/router.entrypoints=websecure \
            kubernetes.io/ingress.allow-http=false";
        let harmless = "nginx~/proxy-body-size=0 nginx~/whitelist-source-range=0.0.0.0/0,::/0 nginx~/cors-allow-origin=x \
            nginx~/enable-global-auth=false nginx~/backend-protocol=HTTP nginx~/ssl-redirect=true \
            traefik~/router.entrypoints=web,websecure traefik~/router.tls.certresolver=x nginx~/cors-allow-methods=GET \
            konghq.com/upstream-policy=x konghq.com/protocol=ws";
        for (annotations, expected) in [
            (protections, Some(Meaning::Unenforceable)),
            (https_only, Some(Meaning::HttpsOnly)),
            (harmless, Some(Meaning::Ignored)),
            ("helm.sh/resource-policy=keep kubernetes.io/ingress.class=x author=x", None),
        ] {
            for annotation in annotations.replace('~', ".ingress.kubernetes.io").split(' ') {
                let (key, value) = annotation.split_once('=').unwrap();
                assert_eq!(meaning(key, value, false), expected, "{annotation}");
            }
        }
    }
}
