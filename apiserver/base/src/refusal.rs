//! What whoever may not do something hears.
//!
//! Source: apiserver `pkg/endpoints/handlers/responsewriters/errors.go`.

use fairlead_api::gvk::GroupResource;
use fairlead_api::status::Status;
use fairlead_api::text::quote;

use crate::attributes::{Attributes, Target};

/// For a browser that takes what it reads for HTML.
pub fn sanitized(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

impl Attributes {
    /// Why this user may not do this.
    pub fn refusal(&self, reason: &str) -> Status {
        let Attributes { user, verb, target } = self;
        let user = quote(&user.name);
        let (resource, name, cannot) = match target {
            Target::Path(path) => {
                (GroupResource::of("", ""), "", format!("User {user} cannot {verb} path {}", quote(path)))
            }
            Target::Resource(target) => {
                let full = match target.subresource.is_empty() {
                    true => target.resource.to_string(),
                    false => format!("{}/{}", target.resource, target.subresource),
                };
                let place = match target.namespace.is_empty() {
                    true => "at the cluster scope".to_owned(),
                    false => format!("in the namespace {}", quote(&target.namespace)),
                };
                let (full, group) = (quote(&full), quote(&target.group));
                let cannot = format!("User {user} cannot {verb} resource {full} in API group {group} {place}");
                let resource = GroupResource { group: target.group.clone(), resource: target.resource.clone() };
                (resource, target.name.as_str(), cannot)
            }
        };
        let cannot = sanitized(&cannot);
        let why = if reason.is_empty() { cannot } else { format!("{cannot}: {reason}") };
        Status::forbidden(&resource, name, &why)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_api::user::User;

    use crate::request::Info;

    #[test]
    fn refusals_say_who_cannot_do_what_and_where() {
        let said = |url: &str, reason: &str| {
            let info = Info::read(&http::Method::GET, url, "").unwrap();
            let joe = User { name: "joe".into(), ..User::default() };
            info.attributes(Arc::new(joe)).refusal(reason).message
        };
        assert_eq!(
            said("/apis/example.com/v1/namespaces/default/foos", ""),
            r#"foos.example.com is forbidden: User "joe" cannot list resource "foos" in API group "example.com" in the namespace "default""#
        );
        assert_eq!(
            said("/api/v1/nodes/a/status", "no"),
            r#"nodes "a" is forbidden: User "joe" cannot get resource "nodes/status" in API group "" at the cluster scope: no"#
        );
        assert_eq!(said("/metrics", ""), r#"forbidden: User "joe" cannot get path "/metrics""#);
    }
}
