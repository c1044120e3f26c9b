//! What is asked of a definition, new or old.
//!
//! Source: apiextensions-apiserver `pkg/apis/apiextensions/validation/validation.go` (`validationOptions`).

use fairlead_api::field::Path;
use fairlead_api::object::{Object, Value};

use super::schema::{self, Rules};
use super::{structural, walk};
use crate::certificates;
use crate::check::{Cursor, conditions};
use crate::strategy::Errors;

/// Versions of ConversionReview that this server speaks.
pub(super) const REVIEWS: [&str; 2] = ["v1", "v1beta1"];

/// What is asked of a spec; a definition that was stored before a rule came may go on breaking it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demands {
    /// Every version has a schema.
    pub(super) schemas: bool,
    pub(super) structural: bool,
    pub(super) within: Rules,
    /// Webhooks take a form of ConversionReview that this server speaks.
    pub(super) reviews: bool,
    /// Webhooks' certificates are some.
    pub(super) certificates: bool,
}

impl Demands {
    /// All that there is to ask.
    pub(super) const ALL: Demands = Demands {
        schemas: true,
        structural: true,
        within: Rules { types: true, sets: true, keys: true },
        reviews: true,
        certificates: true,
    };

    /// What a new definition must fulfil.
    pub(super) const NEW: Demands = Demands { certificates: false, ..Demands::ALL };

    /// What a change of this definition must fulfil.
    pub(super) fn after(old: &Object) -> Demands {
        let spec = old.fields.get("spec").unwrap_or(&Value::Null);
        let none = |is: &mut dyn FnMut(&Value) -> bool| !walk::of_spec(spec).any(|schema| walk::any(schema, is));
        let versions = spec.at(&["versions"]).and_then(Value::as_list).unwrap_or_default();
        let has_schema = |of: &Value, name| of.at(&[name, "openAPIV3Schema"]).is_some();
        let reviews = spec.at(&["conversion", "conversionReviewVersions"]).and_then(Value::as_list).unwrap_or_default();
        let bundle =
            spec.at(&["conversion", "webhookClientConfig", "caBundle"]).and_then(Value::as_str).unwrap_or_default();
        let status = Cursor::field(old, "status");
        Demands {
            schemas: has_schema(spec, "validation") || versions.iter().all(|version| has_schema(version, "schema")),
            structural: walk::of_spec(spec).all(|schema| {
                let mut errors = Errors::new();
                structural::judge(&at_root(schema), &mut errors);
                errors.is_empty() && structural::refusal(schema).is_none()
            }),
            within: Rules {
                types: none(&mut schema::has_other_type),
                sets: none(&mut |each| schema::bad_set(&at_root(each)).is_some()),
                keys: none(&mut |each| !schema::bad_keys(&at_root(each)).is_empty()),
            },
            reviews: reviews.is_empty()
                || reviews.iter().filter_map(Value::as_str).any(|version| REVIEWS.contains(&version)),
            certificates: conditions::is_true(&status.get("conditions"), "Established")
                && certificates::root_problem(bundle).is_none(),
        }
    }
}

fn at_root(schema: &Value) -> Cursor<'_> {
    Cursor::at(Path::default(), Some(schema))
}
