//! The fields of the Gateway API's kinds that we read, with the CRDs' defaults.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_api::json;
use fairlead_api::object::Object;
use fairlead_client::cache::Key;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// An object with its spec.
pub(super) struct Parsed<T> {
    pub(super) object: Arc<Object>,
    pub(super) spec: T,
}

/// A top-level field of an object, such as `spec`. An absent one reads as an empty map.
pub(super) fn field<T: DeserializeOwned>(object: &Object, name: &str) -> serde_json::Result<T> {
    let mut text = Vec::new();
    match object.fields.get(name) {
        Some(value) => json::encode_value(&mut text, value),
        None => text.extend(b"{}"),
    }
    serde_json::from_slice(&text)
}

impl<T: DeserializeOwned> Parsed<T> {
    pub(super) fn new(object: &Arc<Object>) -> serde_json::Result<Parsed<T>> {
        Ok(Parsed { spec: field(object, "spec")?, object: object.clone() })
    }
}

/// Declares structs that read from camel case, and whose fields all have defaults.
macro_rules! specs {
    ($($name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* })*) => {$(
        #[derive(Clone, Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(super) struct $name {
            $($(#[$attribute])* pub(super) $field: $type,)*
        }
    )*};
}

specs! {
    ClassSpec {
        controller_name: String,
        parameters_ref: Option<IgnoredAny>,
    }
    GrantSpec {
        from: Vec<GrantSide>,
        to: Vec<GrantSide>,
    }
    GrantSide {
        group: String,
        kind: String,
        namespace: String,
        name: Option<String>,
    }
    GatewaySpec {
        gateway_class_name: String,
        listeners: Vec<ListenerSpec>,
        addresses: Vec<Address>,
        infrastructure: Infrastructure,
        tls: Option<IgnoredAny>,
        #[serde(rename = "backendTLS")]
        backend_tls: Option<IgnoredAny>,
    }
    PolicySpec {
        target_refs: Vec<Reference>,
        target_ref: Option<Reference>,
        validation: Validation,
        options: BTreeMap<String, IgnoredAny>,
    }
    Validation {
        ca_certificate_refs: Vec<Reference>,
        #[serde(rename = "wellKnownCACertificates")]
        well_known: String,
        hostname: String,
        subject_alt_names: Vec<SubjectAltName>,
    }
    SubjectAltName {
        hostname: Option<String>,
        uri: Option<String>,
    }
    Address {
        #[serde(rename = "type")]
        kind: Option<String>,
        value: String,
    }
    Infrastructure {
        parameters_ref: Option<IgnoredAny>,
    }
    ListenerSpec {
        name: String,
        hostname: String,
        port: u16,
        protocol: String,
        tls: ListenerTls,
        allowed_routes: AllowedRoutes,
    }
    ListenerTls {
        mode: Option<String>,
        certificate_refs: Vec<Reference>,
        frontend_validation: Option<IgnoredAny>,
        options: BTreeMap<String, IgnoredAny>,
    }
    AllowedRoutes {
        namespaces: AllowedNamespaces,
        kinds: Vec<Reference>,
    }
    AllowedNamespaces {
        from: String,
        selector: Option<Value>,
    }
    RouteSpec {
        parent_refs: Vec<Reference>,
        hostnames: Vec<String>,
        rules: Option<Vec<RuleSpec>>,
    }
    RuleSpec {
        matches: Vec<MatchSpec>,
        filters: Vec<FilterSpec>,
        backend_refs: Vec<BackendRef>,
        timeouts: Timeouts,
        retry: Option<IgnoredAny>,
        session_persistence: Option<IgnoredAny>,
    }
    Timeouts {
        request: Option<String>,
        backend_request: Option<String>,
    }
    MatchSpec {
        path: Comparison,
        headers: Vec<Comparison>,
        query_params: Vec<Comparison>,
        method: Option<Method>,
    }
    GrpcMethod {
        #[serde(rename = "type")]
        kind: Option<String>,
        service: Option<String>,
        method: Option<String>,
    }
    Comparison {
        #[serde(rename = "type")]
        kind: Option<String>,
        name: String,
        value: String,
    }
    BackendRef {
        #[serde(flatten)]
        to: Reference,
        weight: Option<u32>,
        filters: Vec<FilterSpec>,
    }
    FilterSpec {
        #[serde(rename = "type")]
        kind: String,
        request_header_modifier: HeaderModifier,
        response_header_modifier: HeaderModifier,
        request_redirect: Destination,
        url_rewrite: Destination,
    }
    HeaderModifier {
        set: Vec<Comparison>,
        add: Vec<Comparison>,
        remove: Vec<String>,
    }
    Destination {
        scheme: Option<String>,
        hostname: Option<String>,
        port: Option<u16>,
        path: Option<PathModifier>,
        status_code: Option<u16>,
    }
    PathModifier {
        replace_full_path: Option<String>,
        replace_prefix_match: Option<String>,
    }
}

#[derive(Clone, Deserialize)]
#[serde(untagged)]
pub(super) enum Method {
    Http(String),
    Grpc(GrpcMethod),
}

/// The kinds of routes. All are read as a [`RouteSpec`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RouteKind {
    Http,
    Grpc,
    Tls,
}

impl RouteKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            RouteKind::Http => "HTTPRoute",
            RouteKind::Grpc => "GRPCRoute",
            RouteKind::Tls => "TLSRoute",
        }
    }
}

/// A reference to a parent, a backend, a Secret or a kind of route.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Reference {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) namespace: Option<String>,
    pub(super) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) section_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) port: Option<u16>,
}

impl Reference {
    /// Whether it refers to this group and kind, which are also its defaults.
    pub(super) fn is(&self, group: &str, kind: &str) -> bool {
        self.group.as_ref().is_none_or(|it| it == group) && self.kind.as_ref().is_none_or(|it| it == kind)
    }

    pub(super) fn key(&self, from: &Object) -> Key {
        Key::new(self.namespace.as_deref().unwrap_or(from.namespace()), &self.name)
    }
}
