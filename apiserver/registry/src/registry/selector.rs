//! Which objects a list or a watch is about: label and field selectors on what storage knows of each object.

use fairlead_api::selector::{Fields, Labels};

use crate::storage::{Attributes, Predicate};

/// Both selectors; field labels are those of the stored objects.
#[derive(Clone, Debug, Default)]
pub struct Selector {
    /// On labels.
    pub labels: Labels,
    /// On fields.
    pub fields: Fields,
}

fn label<'a>(attributes: &'a Attributes, key: &str) -> Option<&'a str> {
    let found = attributes.labels.binary_search_by(|(name, _)| name.as_ref().cmp(key)).ok()?;
    Some(&attributes.labels[found].1)
}

fn field<'a>(attributes: &'a Attributes, name: &str) -> &'a str {
    match name {
        "metadata.name" | "name" => &attributes.name,
        "metadata.namespace" => attributes.namespace.as_deref().unwrap_or_default(),
        _ => {
            let mut fields = attributes.fields.iter();
            fields.find(|(label, _)| **label == *name).map(|(_, value)| &**value).unwrap_or_default()
        }
    }
}

impl Predicate for Selector {
    fn matches(&self, attributes: &Attributes) -> bool {
        self.labels.matches(|key| label(attributes, key)) && self.fields.matches(|name| field(attributes, name))
    }

    fn node_name(&self) -> Option<&str> {
        self.fields.exact("spec.nodeName").filter(|name| !name.is_empty())
    }

    fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_selected_by_labels_and_by_fields() {
        let attributes = Attributes {
            namespace: Some("ns".into()),
            name: "a".into(),
            uid: None,
            labels: [("app".into(), "web".into()), ("tier".into(), "front".into())].into(),
            fields: [("status.phase".into(), "Running".into())].into(),
            has_other_version: false,
        };
        for (labels, fields, selected) in [
            ("", "", true),
            ("app=web,tier in (front,back)", "status.phase=Running", true),
            ("app!=web", "", false),
            ("!app", "", false),
            ("", "metadata.name=a,metadata.namespace=ns", true),
            ("", "metadata.name=b", false),
            ("", "status.phase!=Running", false),
            ("", "spec.nodeName=", true),
        ] {
            let selector = Selector { labels: Labels::parse(labels).unwrap(), fields: Fields::parse(fields).unwrap() };
            assert_eq!(selector.matches(&attributes), selected, "{labels} {fields}");
            assert_eq!(selector.is_everything(), labels.is_empty() && fields.is_empty());
        }
    }
}
