//! The door, with the answers of a real server.

use super::*;

fn object(text: &str) -> Object {
    body::decode(text.as_bytes(), Form::Json, None, Unknown::Ignore).unwrap().object
}

fn foo() -> Object {
    object(r#"{"apiVersion":"example.com/v1","kind":"Foo","metadata":{"name":"a"},"spec":{"color":"red"}}"#)
}

fn pod() -> Object {
    object(
        r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a"},"spec":{"containers":[{"name":"c","image":"1"}]}}"#,
    )
}

fn said(result: Result<Patched, Status>) -> (u16, String) {
    let status = result.unwrap_err();
    (status.code, status.message)
}

#[test]
fn a_test_that_fails_is_refused_without_a_reason() {
    let status = patch(Kind::Json, &foo(), br#"[{"op":"test","path":"/spec/color","value":"zzz"}]"#, Strictness::Warn);
    let status = status.unwrap_err();
    assert_eq!(
        (status.code, status.message.as_str()),
        (422, "the server rejected our request due to an error in our request")
    );
    let text = codec::encode(&status.to_object(), Schema::builtin().kind(&status.to_object().kind));
    assert!(String::from_utf8(text).unwrap().ends_with(r#""reason":"Invalid","details":{},"code":422}"#));
}

#[test]
fn paths_are_those_of_the_objects_json() {
    // What Go always shows can be tested and added to.
    let body = br#"[{"op":"test","path":"/status","value":{}},
        {"op":"add","path":"/spec/containers/0/resources/limits","value":{"cpu":"1000m"}}]"#;
    let patched = patch(Kind::Json, &pod(), body, Strictness::Strict).unwrap();
    let limits = patched
        .object
        .fields
        .get("spec")
        .and_then(|spec| spec.as_map()?.get("containers")?.as_list()?[0].at(&["resources", "limits", "cpu"]));
    assert_eq!(limits, Some(&Value::from("1")));
}

#[test]
fn all_kinds_of_patches_lead_to_the_same_object() {
    let strategic = br#"{"spec":{"containers":[{"name":"c","image":"2"}]}}"#;
    let merge = br#"{"spec":{"containers":[{"name":"c","image":"2"}]},"metadata":{"labels":null}}"#;
    let json = br#"[{"op":"replace","path":"/spec/containers/0/image","value":"2"}]"#;
    let results = [(Kind::Strategic, &strategic[..]), (Kind::Merge, merge), (Kind::Json, json)]
        .map(|(kind, body)| patch(kind, &pod(), body, Strictness::Strict).unwrap());
    assert!(results.iter().all(|result| *result == results[0] && result.warnings.is_empty()));
    assert_ne!(results[0].object, pod());
}

#[test]
fn unknown_and_duplicate_fields_are_ignored_told_or_refused() {
    let merge = br#"{"spec":{"frob":1,"nodeName":"a","nodeName":"b"}}"#;
    let problems = [r#"duplicate field "spec.nodeName""#.to_owned(), r#"unknown field "spec.frob""#.to_owned()];
    for kind in [Kind::Merge, Kind::Strategic] {
        assert_eq!(patch(kind, &pod(), merge, Strictness::Ignore).unwrap().warnings, [""; 0]);
        assert_eq!(patch(kind, &pod(), merge, Strictness::Warn).unwrap().warnings, problems);
        let (code, message) = said(patch(kind, &pod(), merge, Strictness::Strict));
        assert_eq!(code, 422);
        assert!(message.starts_with(r#" "" is invalid: patch: Invalid value: "#), "{message}");
        assert!(message.ends_with(&format!("strict decoding error: {}", problems.join(", "))), "{message}");
    }
    let json = br#"[{"op":"add","path":"/spec/color","value":"x","frob":1}]"#;
    assert_eq!(
        patch(Kind::Json, &foo(), json, Strictness::Warn).unwrap().warnings,
        [r#"json patch unknown field "[0].frob""#]
    );
}

#[test]
fn what_is_no_patch_is_a_bad_request() {
    for (kind, body, expected) in [
        (Kind::Json, "{", (400, "error decoding patch: unexpected end of JSON input")),
        (
            Kind::Json,
            "{}",
            (400, "error decoding patch: json: cannot unmarshal object into Go value of type []handlers.jsonPatchOp"),
        ),
        (
            Kind::Merge,
            "[]",
            (400, "error decoding patch: json: cannot unmarshal array into Go value of type map[string]interface {}"),
        ),
        (Kind::Merge, " null", (400, "Invalid JSON Patch")),
        (Kind::Strategic, "{}", (400, "strategic merge patch format is not supported")),
    ] {
        let (code, message) = said(patch(kind, &foo(), body.as_bytes(), Strictness::Warn));
        assert_eq!((code, message.as_str()), expected, "{body}");
    }
}

#[test]
fn a_strategic_patch_with_a_value_of_another_type_is_refused_in_the_converters_words() {
    let of_pod = |fields: &str| format!(r#"{{"spec":{{"containers":[{{"name":"c",{fields}}}]}}}}"#);
    for (body, words) in [
        (r#"{"spec":{"priority":"high"}}"#.to_owned(), "unrecognized type: int32"),
        (r#"{"spec":{"priority":1.5}}"#.to_owned(), "cannot convert float64 to int32"),
        (r#"{"spec":{"hostNetwork":1}}"#.to_owned(), "unrecognized type: bool"),
        (r#"{"spec":{"nodeName":7}}"#.to_owned(), "cannot convert int64 to string"),
        (r#"{"spec":{"restartPolicy":7}}"#.to_owned(), "cannot convert int64 to v1.RestartPolicy"),
        (r#"{"spec":{"nodeName":true}}"#.to_owned(), "unrecognized type: string"),
        (r#"{"spec":{"securityContext":"none"}}"#.to_owned(), "cannot restore struct from: string"),
        (r#"{"spec":{"nodeSelector":"a=b"}}"#.to_owned(), "cannot restore map from string"),
        (r#"{"spec":{"nodeSelector":{"a":1}}}"#.to_owned(), "cannot convert int64 to string"),
        (of_pod(r#""args":"x""#), "cannot restore slice from string"),
        (of_pod(r#""env":[{"name":"A","value":1}]"#), "cannot convert int64 to string"),
        (
            of_pod(r#""livenessProbe":{"httpGet":{"port":true}}"#),
            "json: cannot unmarshal bool into Go value of type int32",
        ),
        // Go's order counts, not that of the patch.
        (r#"{"spec":{"nodeName":7,"hostNetwork":1,"priority":"high"}}"#.to_owned(), "cannot convert int64 to string"),
    ] {
        let (code, message) = said(patch(Kind::Strategic, &pod(), body.as_bytes(), Strictness::Warn));
        assert!(message.starts_with(r#" "" is invalid: patch: Invalid value: "map[spec:map["#), "{message}");
        assert_eq!((code, message.rsplit_once("\": ").unwrap().1), (422, words), "{body}");
    }
}

#[test]
fn the_media_type_says_which_patch_it_is() {
    assert_eq!(Kind::of("application/merge-patch+json; charset=utf-8", &Kind::ALL), Ok(Kind::Merge));
    let status = Kind::of("application/strategic-merge-patch+json", &Kind::CUSTOM).unwrap_err();
    assert_eq!(
        (status.code, status.message.as_str()),
        (
            415,
            "the body of the request was in an unknown format - accepted media types include: \
             application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml"
        )
    );
}

#[test]
fn configurations_are_yaml_and_kept_as_they_stand() {
    let body = b"apiVersion: v1\nkind: Pod\nspec:\n  hostNetwork: false\n  hostNetwork: false\n";
    let found = configuration(body, Strictness::Warn).unwrap();
    assert_eq!(found.object.kind, GroupVersionKind::of("", "v1", "Pod"));
    assert_eq!(found.object.fields.get("spec").and_then(|spec| spec.at(&["hostNetwork"])), Some(&Value::Bool(false)));
    assert_eq!(found.warnings.len(), 1);
    for (body, strictness, expected) in [
        (
            &body[..],
            Strictness::Strict,
            "error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:\n  \
             line 5: key \"hostNetwork\" already set in map",
        ),
        (
            b"[]",
            Strictness::Warn,
            "error decoding YAML: error unmarshaling JSON: while decoding JSON: json: cannot unmarshal array into Go value of \
             type map[string]interface {}",
        ),
    ] {
        assert_eq!(said(configuration(body, strictness)), (400, expected.to_owned()));
    }
}

#[test]
fn a_strategic_patch_gives_the_same_as_with_the_whole_object_decoded_again() {
    let pod = object(
        r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","labels":{"x":"y"},"finalizers":["f"]},
            "spec":{"containers":[{"name":"c","image":"1"}]},"status":{"phase":"Pending"}}"#,
    );
    let ty = Schema::builtin().kind(&pod.kind).unwrap();
    for body in [
        r#"{}"#,
        r#"{"metadata":{"uid":"u"},"status":{"phase":null,"podIP":"10.0.0.1"}}"#,
        r#"{"metadata":{"labels":null}}"#,
        r#"{"metadata":{"name":null,"labels":null,"finalizers":null}}"#,
        r#"{"metadata":null}"#,
        r#"{"metadata":{"$patch":"replace","name":"b"}}"#,
        r#"{"metadata":{"$deleteFromPrimitiveList/finalizers":["f"]}}"#,
        r#"{"$retainKeys":["spec"]}"#,
        r#"{"spec":{"containers":[{"name":"c","resources":{"limits":{"cpu":"1000m"}}}]}}"#,
    ] {
        let mut whole = pod.fields.clone();
        strategic::merge(ty, &mut whole, codec::decode_free(body.as_bytes(), Unknown::Ignore).unwrap().fields).unwrap();
        let expected = codec::decode(ty, &codec::to_vec(&Value::Map(whole)), Unknown::Ignore).unwrap().fields;
        let patched = patch(Kind::Strategic, &pod, body.as_bytes(), Strictness::Strict).unwrap();
        assert_eq!(patched.object.fields, expected, "{body}");
    }
}

#[test]
fn only_a_strategic_patch_may_name_another_kind() {
    let scale = |replicas: u8| {
        let head = r#""apiVersion":"autoscaling/v1","kind":"Scale","metadata":{"name":"a"}"#;
        object(&format!(r#"{{{head},"spec":{{"replicas":{replicas}}}}}"#))
    };
    for body in [
        r#"{"kind":"Deployment","metadata":{"name":"a"},"spec":{"replicas":3}}"#,
        r#"{"apiVersion":"apps/v1","kind":"Deployment","spec":{"replicas":3}}"#,
    ] {
        let patched = patch(Kind::Strategic, &scale(1), body.as_bytes(), Strictness::Strict).unwrap();
        assert_eq!(patched, Patched { object: scale(3), warnings: Vec::new() });
        assert_eq!(said(patch(Kind::Merge, &scale(1), body.as_bytes(), Strictness::Ignore)).0, 422);
    }
}
