//! The serialized form of a pod template, and names derived from it.

use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Value};
use fairlead_api::schema::Schema;
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::DaemonSet;
use fairlead_typed::core_v1::PodTemplateSpec;

/// The strategic merge patch that restores `template`, as a ControllerRevision holds it.
///
/// Upstream's controllers and kubectl compare these bytes: the fields that Go's encoder writes, with sorted keys.
pub(crate) fn to_patch(template: &PodTemplateSpec) -> String {
    // StatefulSets have their template at the same path.
    let mut carrier = DaemonSet::default();
    carrier.spec_mut().set_template(template.clone());
    let encoded = json::encode(&carrier, Schema::builtin().kind(&carrier.kind));
    let decoded = json::decode_value(&encoded).unwrap_or_default();
    let mut fields = decoded.at(&["spec", "template"]).and_then(Value::as_map).cloned().unwrap_or_default();
    fields.insert("$patch", "replace");
    let mut patch = Map::new();
    patch.map_entry("spec").insert("template", fields);
    json::to_string(&Value::Map(patch))
}

/// The template in a ControllerRevision's data; `None` if there is none.
pub(crate) fn from_patch(data: &Value) -> Option<PodTemplateSpec> {
    let bytes = json::to_vec(data);
    let mut carrier = DaemonSet::default().into_object();
    carrier.fields = json::decode(Schema::builtin().kind(&carrier.kind)?, &bytes, Unknown::Ignore).ok()?.fields;
    let template = DaemonSet::from_ref(&carrier).spec().template();
    (!template.spec().containers().is_empty()).then(|| template.clone())
}

/// The hash of a patch: the decimal digits of its 32-bit FNV-1a, in the characters that upstream maps them to.
pub(crate) fn hash(patch: &str, collisions: i64) -> String {
    const DIGITS: &[u8; 10] = b"456789bcdf";
    let bytes = patch.bytes().chain(collisions.to_le_bytes());
    let sum = bytes.fold(0x811c_9dc5_u32, |sum, byte| (sum ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    sum.to_string().bytes().map(|digit| char::from(DIGITS[usize::from(digit - b'0')])).collect()
}

/// `OWNER-HASH`, with the owner's name cut to `limit` characters.
pub(crate) fn hashed_name(owner: &str, limit: usize, hash: &str) -> String {
    let prefix: String = owner.chars().take(limit).collect();
    format!("{}-{hash}", prefix.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use fairlead_harness::parse;

    use super::*;

    fn template() -> PodTemplateSpec {
        let set = "spec: {template: {metadata: {labels: {app: web}}, spec: {restartPolicy: Always, securityContext: {},
            containers: [{name: c, image: v1, args: ['a && b'], ports: [{containerPort: 80}]}]}}}";
        parse::<DaemonSet>(set).spec().template().clone()
    }

    const PATCH: &str = concat!(
        r#"{"spec":{"template":{"$patch":"replace","metadata":{"labels":{"app":"web"}},"spec":{"containers":[{"args":"#,
        r#"["a \u0026\u0026 b"],"image":"v1","name":"c","ports":[{"containerPort":80}],"resources":{}}],"#,
        r#""restartPolicy":"Always","securityContext":{}}}}}"#
    );

    #[test]
    fn a_patch_has_the_bytes_that_go_writes() {
        assert_eq!(to_patch(&template()), PATCH);
    }

    #[test]
    fn a_patch_from_before_1_34_holds_the_same_template() {
        let old = PATCH.replace(r#""metadata":{"#, r#""metadata":{"creationTimestamp":null,"#);
        assert_eq!(to_patch(&from_patch(&Value::Raw(old.into())).unwrap()), PATCH);
    }

    #[test]
    fn data_without_a_template_is_rejected() {
        for data in ["{}", "[]", "7", r#"{"spec":{"template":"x"}}"#] {
            assert_eq!(from_patch(&Value::Raw(data.into())), None);
        }
    }

    #[test]
    fn hashes_are_stable_and_change_with_the_collision_count() {
        assert_eq!([hash(PATCH, 0), hash(PATCH, 1)], ["bb686578d", "666f4d7cd5"]);
    }

    #[test]
    fn a_cut_name_stays_valid() {
        assert_eq!(hashed_name("web.example", 4, "4b"), "web-4b");
    }
}
