//! Objects of one custom resource with a bit of everything, and what is said of them.

use fairlead_api::body::{self, Form};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Object, Value};

use crate::{Definition, Version};

const DEFINITION: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: foos.a.b}
status:
  acceptedNames: {plural: foos, singular: foo, kind: Foo, listKind: FooList}
spec:
  group: a.b
  scope: Namespaced
  names: {plural: foos, singular: foo, kind: Foo, listKind: FooList}
  versions:
  - name: v1
    served: true
    storage: true
    deprecated: true
    additionalPrinterColumns:
    - {name: Color, type: string, jsonPath: .spec.color}
    - {name: First, type: string, jsonPath: '.spec.l[0].k'}
    - {name: When, type: date, jsonPath: .spec.when}
    - {name: Many, type: integer, jsonPath: .spec.replicas}
    - {name: All, type: string, jsonPath: .spec.l}
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas, labelSelectorPath: .status.selector}
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [color]
            x-kubernetes-validations:
            - {rule: '!has(self.least) || self.least <= self.replicas', messageExpression: '"at least %d".format([self.least])', fieldPath: .least}
            - {rule: 'self.color == oldSelf.color || oldSelf.color != "red"', message: red stays, reason: FieldValueForbidden}
            properties:
              color: {type: string, enum: [red, blue, green]}
              replicas: {type: integer, minimum: 0, maximum: 9, default: 1}
              least: {type: integer}
              name: {type: string, maxLength: 5, pattern: '^[a-z]+$'}
              port: {x-kubernetes-int-or-string: true}
              when: {type: string, format: date-time}
              maybe: {type: string, nullable: true, default: 'yes'}
              sure: {type: string, default: sure}
              set: {type: array, x-kubernetes-list-type: set, items: {type: string}}
              few: {type: array, maxItems: 1, items: {type: integer}}
              l:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [k]
                items:
                  type: object
                  required: [k]
                  properties:
                    k: {type: string}
                    v: {type: string, maxLength: 2, x-kubernetes-validations: [{rule: 'self != "no"'}]}
              free: {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {known: {type: object, properties: {a: {type: integer}}}}}
              within: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
              map: {type: object, additionalProperties: {type: string, x-kubernetes-validations: [{rule: self.size() < 3, message: short}]}}
          status:
            type: object
            properties: {replicas: {type: integer}, selector: {type: string}}
"#;

fn read(text: &str) -> Object {
    body::decode(text.as_bytes(), Form::Yaml, None, Unknown::Ignore).unwrap().object
}

fn version() -> std::sync::Arc<Version> {
    std::sync::Arc::clone(Definition::new(&read(DEFINITION)).unwrap().stored())
}

/// With this spec, as a request brings it.
fn foo(version: &Version, spec: &str) -> (Object, Vec<String>) {
    let mut object =
        read(&format!("{{apiVersion: a.b/v1, kind: Foo, metadata: {{name: x, namespace: 'y'}}, spec: {spec}}}"));
    let unknown = version.conform(&mut object).unwrap();
    (object, unknown)
}

fn shown(value: &Value) -> String {
    let mut json = Vec::new();
    json::encode_value(&mut json, value);
    String::from_utf8(json).unwrap()
}

#[test]
fn resource_schema_that_declares_name_and_generate_name_keeps_their_bounds() {
    let cost = |generate_name: &str| {
        let schema = format!(
            r#"{{"type":"object","properties":{{"apiVersion":{{"type":"string"}},"kind":{{"type":"string"}},
            "metadata":{{"type":"object","properties":{{{generate_name}"name":{{"type":"string","maxLength":10}}}}}}}}}}"#
        );
        let schema = fairlead_api::json::decode_value(schema.as_bytes()).unwrap();
        let shape = fairlead_cel::Shape::new(schema.as_map().unwrap(), "self", true);
        let env = fairlead_cel::Env::new().with("self", shape.ty().unwrap().clone());
        env.compile("self.metadata.name.contains('a')").unwrap().cost_max(&shape)
    };
    assert_eq!((cost(r#""generateName":{"type":"string"},"#), cost("")), (3 + 4, 3 + 314_573));
}

#[test]
fn objects_are_judged_in_upstreams_words() {
    let version = version();
    let unchecked = "<nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the \
                     existing errors to complete validation";
    for (spec, said) in [
        ("{color: red}", &[][..]),
        ("{}", &["spec.color: Required value", unchecked]),
        (
            "{color: pink}",
            &["spec.color: Unsupported value: \"pink\": supported values: \"red\", \"blue\", \"green\"", unchecked],
        ),
        (
            "{color: red, replicas: many}",
            &[
                "spec.replicas: Invalid value: \"string\": spec.replicas in body must be of type integer: \"string\"",
                ".spec.replicas: Invalid value: 0: .spec.replicas accessor error: many is of the type string, expected int64",
                unchecked,
            ],
        ),
        (
            "{color: red, replicas: 10}",
            &["spec.replicas: Invalid value: 10: spec.replicas in body should be less than or equal to 9"],
        ),
        ("{color: red, name: abcdef}", &["spec.name: Too long: may not be more than 5 bytes", unchecked]),
        ("{color: red, name: A}", &["spec.name: Invalid value: \"A\": spec.name in body should match '^[a-z]+$'"]),
        (
            "{color: red, port: true}",
            &[
                "spec.port: Invalid value: \"boolean\": spec.port in body must be of type integer,string: \"boolean\"",
                unchecked,
            ],
        ),
        ("{color: red, port: 1}", &[]),
        ("{color: red, port: http}", &[]),
        (
            "{color: red, when: now}",
            &["spec.when: Invalid value: \"now\": spec.when in body must be of type date-time: \"now\"", unchecked],
        ),
        ("{color: red, few: [1, 2]}", &["spec.few: Too many: 2: must have at most 1 item", unchecked]),
        ("{color: red, set: [a, b, a]}", &["spec.set[2]: Duplicate value: \"a\""]),
        ("{color: red, l: [{k: a}, {k: a, v: b}]}", &["spec.l[1]: Duplicate value: {\"k\":\"a\"}"]),
        ("{color: red, l: [{v: b}]}", &["spec.l[0].k: Required value", unchecked]),
        ("{color: red, least: 2}", &["spec.least: Invalid value: at least 2"]),
        ("{color: red, map: {a: ok, b: long}}", &["spec.map[b]: Invalid value: \"long\": short"]),
        ("{color: red, l: [{k: a, v: 'no'}]}", &["spec.l[0].v: Invalid value: \"no\": failed rule: self != \"no\""]),
        (
            "{color: red, within: {metadata: {name: A_}}}",
            &["spec.within.apiVersion: Required value", "spec.within.kind: Required value", unchecked],
        ),
    ] {
        let (object, _) = foo(&version, spec);
        let errors: Vec<String> = version.judge(&object, None, false).iter().map(ToString::to_string).collect();
        assert_eq!(errors, said, "{spec}");
    }
}

#[test]
fn what_was_wrong_before_may_stay() {
    let version = version();
    for (old, new, said) in [
        ("{color: pink}", "{color: pink, replicas: 2}", &[][..]),
        ("{color: red}", "{color: blue}", &["spec: Forbidden: red stays"]),
        ("{color: blue}", "{color: red}", &[]),
        ("{color: red, l: [{k: a, v: 'no'}]}", "{color: red, l: [{k: b}, {k: a, v: 'no'}]}", &[]),
        (
            "{color: red, l: [{k: a, v: 'no'}]}",
            "{color: red, l: [{k: b, v: 'no'}]}",
            &["spec.l[0].v: Invalid value: \"no\": failed rule: self != \"no\""],
        ),
        ("{color: red, l: [{k: a, v: long}]}", "{color: red, l: [{k: b, v: x}, {k: a, v: long}]}", &[]),
        ("{color: red, set: [a, a]}", "{color: red, set: [a, a, b, b]}", &[]),
    ] {
        let ((old, _), (new, _)) = (foo(&version, old), foo(&version, new));
        let errors: Vec<String> = version.judge(&new, Some(&old), false).iter().map(ToString::to_string).collect();
        assert_eq!(errors, said, "{new:?}");
    }
}

#[test]
fn unknown_fields_go_and_defaults_come() {
    let version = version();
    for (spec, becomes, unknown) in [
        ("{color: red}", r#"{"color":"red","maybe":"yes","replicas":1,"sure":"sure"}"#, &[][..]),
        (
            "{color: null, maybe: null, sure: null, x: 1, a: {b: 1}}",
            r#"{"maybe":null,"replicas":1,"sure":"sure"}"#,
            &["spec.a", "spec.x"],
        ),
        (
            "{free: {x: 1, known: {a: 1, b: 2}}}",
            r#"{"free":{"known":{"a":1},"x":1},"maybe":"yes","replicas":1,"sure":"sure"}"#,
            &["spec.free.known.b"],
        ),
        ("{l: [{k: a, x: 1}]}", r#"{"l":[{"k":"a"}],"maybe":"yes","replicas":1,"sure":"sure"}"#, &["spec.l[0].x"]),
    ] {
        let (mut object, found) = foo(&version, spec);
        assert_eq!(
            (shown(object.fields.get("spec").unwrap()), found.as_slice()),
            (becomes.to_owned(), &unknown.iter().map(|path| (*path).to_owned()).collect::<Vec<_>>()[..])
        );
        assert!(version.prune(&mut object).is_empty() && !version.fill(&mut object), "{spec}");
    }
}

#[test]
fn metadata_must_be_what_they_are() {
    let mut object = read("{apiVersion: a.b/v1, kind: Foo, metadata: {name: x, labels: {a: 1}}, spec: {color: red}}");
    let said = version().conform(&mut object).unwrap_err();
    assert!(said.contains("labels"), "{said}");
}

#[test]
fn empty_maps_and_lists_of_metadata_are_omitted() {
    let mut object = read("{apiVersion: a.b/v1, kind: Foo, metadata: {name: x, labels: {}, finalizers: []}}");
    version().conform(&mut object).unwrap();
    assert_eq!(shown(object.fields.get("metadata").unwrap()), r#"{"name":"x"}"#);
}

#[test]
fn tables_show_what_the_paths_lead_to() {
    let version = version();
    let (object, _) = foo(&version, "{color: red, l: [{k: a}], replicas: 3, when: '2020-01-01T00:00:00Z'}");
    let columns: Vec<_> = version.columns().iter().map(|column| (column.name.as_str(), column.kind)).collect();
    assert_eq!(
        columns,
        [
            ("Name", "string"),
            ("Color", "string"),
            ("First", "string"),
            ("When", "date"),
            ("Many", "integer"),
            ("All", "string")
        ]
    );
    let cells = version.cells(&object);
    assert_eq!((cells.len(), cells.last()), (6, Some(&r#"[{"k":"a"}]"#.into())));
    assert_eq!(version.deprecation.as_deref(), Some("a.b/v1 Foo is deprecated"));
}

#[test]
fn many_wrong_items_of_a_large_enum_get_a_short_refusal_and_hide_no_new_error() {
    let words = Vec::from_iter((0..3_000).map(|number| format!("word-{number}")));
    let items = |word: &str| format!("[{}]", vec![format!("{word:?}"); 3_000].join(","));
    let text = format!(
        r#"{{"type":"object","properties":{{"a":{{"type":"array","items":{{"type":"string","enum":{words:?}}}}},"b":{{"type":"string"}}}}}}"#
    );
    let schema = crate::schema::Schema::new(json::decode_value(text.as_bytes()).unwrap().as_map().unwrap());
    let value = |b: &str| json::decode_value(format!(r#"{{"a":{},"b":{b}}}"#, items("x")).as_bytes()).unwrap();
    let errors = crate::validate::resource(&value(r#""text""#), &schema, None);
    assert_eq!(errors.len(), 100);
    assert!(errors.iter().map(|it| it.to_string().len()).sum::<usize>() < 500_000);
    let errors = crate::validate::resource(&value("1"), &schema, Some(&value(r#""text""#)));
    assert_eq!(Vec::from_iter(errors.iter().map(|it| it.field.as_str())), ["b"]);
}
