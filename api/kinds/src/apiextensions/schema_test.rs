//! Schemas, columns and subresources that are refused, with upstream's words and places.

use super::custom_resource_definition::tests::{GOOD, GROUP, RESOURCE};
use crate::check::testing::each_is_refused;

#[test]
fn bad_columns_and_subresources_are_refused() {
    each_is_refused(
        GROUP,
        RESOURCE,
        GOOD,
        &[
            (
                "spec.versions[0].additionalPrinterColumns = [{type: text, format: x, jsonPath: spec}, {name: A}]",
                "spec.additionalPrinterColumns[0].name: Required value
                 spec.additionalPrinterColumns[0].type: Invalid value: \"text\": must be one of boolean,date,integer,number,string
                 spec.additionalPrinterColumns[0].format: Invalid value: \"x\": must be one of \
                 byte,date,date-time,double,float,int32,int64,password
                 spec.additionalPrinterColumns[0].JSONPath: Invalid value: \"spec\": must be a simple json path starting with .
                 spec.additionalPrinterColumns[1].type: Required value: must be one of boolean,date,integer,number,string
                 spec.additionalPrinterColumns[1].JSONPath: Required value",
            ),
            (
                "spec.versions[0].subresources = {scale: {specReplicasPath: .status.a, labelSelectorPath: .a.b}}",
                "spec.subresources.scale.specReplicasPath: Invalid value: \".status.a\": should be a json path under .spec
                 spec.subresources.scale.statusReplicasPath: Required value
                 spec.subresources.scale.labelSelectorPath: Invalid value: \".a.b\": should be a json path under either .spec or \
                 .status",
            ),
            (
                "spec.versions[0].selectableFields = [{jsonPath: .spec.size}, {jsonPath: .spec.size}, {jsonPath: .spec.tags}, \
                 {jsonPath: .spec.none}]",
                "spec.selectableFields[1].jsonPath: Duplicate value: \".spec.size\"
                 spec.selectableFields[2].jsonPath: Invalid value: \".spec.tags\": must point to a field of type string, boolean or \
                 integer. Enum string fields and strings with formats are allowed.
                 spec.selectableFields[3].jsonPath: Invalid value: \".spec.none\": is an invalid path: does not refer to a valid field",
            ),
        ],
    );
}

#[test]
fn bad_schemas_are_refused_where_upstream_places_them() {
    let at = |path: &str, said: &str| format!("spec.validation.openAPIV3Schema{path}: {said}");
    let rows = [
        ("type -", at(".type", "Required value: must not be empty at the root")),
        ("type = string", at(".type", "Invalid value: \"string\": must be object at the root")),
        (
            "properties.spec.type -",
            at(".properties[spec].type", "Required value: must not be empty for specified object fields"),
        ),
        (
            "properties.spec.properties.tags.items -",
            at(".properties[spec].properties[tags].items", "Required value: must be specified"),
        ),
        (
            "properties.spec.type = map",
            at(
                ".properties[spec].type",
                "Unsupported value: \"map\": supported values: \"array\", \"boolean\", \"integer\", \"number\", \"object\", \"string\"",
            ),
        ),
        ("additionalProperties = true", at(".additionalProperties", "Forbidden: must not be used at the root")),
        ("nullable = true", at(".nullable", "Forbidden: nullable cannot be true at the root")),
        (
            "properties.metadata = {type: object, properties: {labels: {type: object}}}",
            at(
                ".properties[metadata]",
                "Forbidden: must not specify anything other than name and generateName, but metadata is implicitly specified",
            ),
        ),
        (
            "anyOf = [{properties: {spec: {properties: {size: {type: integer}, other: {minimum: 1}}}}}]",
            format!(
                "{}\n{}",
                at(".anyOf[0].properties[spec].properties[size].type", "Forbidden: must be empty to be structural"),
                at(
                    ".properties[spec].properties[other]",
                    "Required value: because it is defined in \
                     spec.validation.openAPIV3Schema.anyOf[0].properties[spec].properties[other]",
                )
            ),
        ),
        (
            "properties.spec.properties.size = {type: string, pattern: '('}",
            at(
                ".properties[spec].properties[size].pattern",
                "Invalid value: \"(\": must be a valid regular expression, but isn't: error parsing regexp: missing closing ): `(`",
            ),
        ),
        (
            "properties.spec.properties.size.uniqueItems = true",
            at(
                ".properties[spec].properties[size].uniqueItems",
                "Forbidden: uniqueItems cannot be set to true since the runtime complexity becomes quadratic",
            ),
        ),
        (
            "properties.spec.additionalProperties = {type: string}",
            at(
                ".properties[spec].additionalProperties",
                "Forbidden: additionalProperties and properties are mutual exclusive",
            ),
        ),
        ("properties.spec[\"$ref\"] = a", at(".properties[spec].$ref", "Forbidden: $ref is not supported")),
        ("properties.spec[\"$schema\"] = a", at("", "Invalid value: \"\": OpenAPIV3Schema 'schema' is not supported")),
        (
            "properties.kind = {type: string, default: a}",
            at(".properties[kind].default", "Forbidden: must not be set in top-level kind"),
        ),
        (
            "properties.spec.properties.tags.x-kubernetes-list-type = map",
            format!(
                "{}\n{}",
                at(
                    ".properties[spec].properties[tags].x-kubernetes-list-map-keys",
                    "Required value: must not be empty if x-kubernetes-list-type is map",
                ),
                at(
                    ".properties[spec].properties[tags].items.type",
                    "Invalid value: \"string\": must be object if parent array's x-kubernetes-list-type is map",
                )
            ),
        ),
        (
            "properties.spec.properties.tags = {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [a, b], \
             items: {type: object, properties: {a: {type: string}}}}",
            format!(
                "{}\n{}",
                at(
                    ".properties[spec].properties[tags].x-kubernetes-list-map-keys",
                    "Invalid value: [\"a\",\"b\"]: entries must all be names of item properties",
                ),
                at(
                    ".properties[spec].properties[tags].items.properties[a].default",
                    "Required value: this property is in x-kubernetes-list-map-keys, so it must have a default or be a required \
                     property",
                )
            ),
        ),
        (
            "properties.spec.properties.tags = {type: array, x-kubernetes-list-type: set, items: {type: object}}",
            at(
                ".properties[spec].properties[tags].items.x-kubernetes-map-type",
                "Invalid value: null: must be atomic as item of a list with x-kubernetes-list-type=set",
            ),
        ),
        (
            "properties.spec.x-kubernetes-list-type = atomic",
            at(
                ".properties[spec].type",
                "Invalid value: \"object\": must be array if x-kubernetes-list-type is specified",
            ),
        ),
        (
            "properties.spec.x-kubernetes-validations = [{rule: ' '}, {rule: 'true', reason: Bad, fieldPath: .none}]",
            format!(
                "{}\n{}\n{}",
                at(".properties[spec].x-kubernetes-validations[0].rule", "Required value: rule is not specified"),
                at(
                    ".properties[spec].x-kubernetes-validations[1].reason",
                    "Unsupported value: \"Bad\": supported values: \"FieldValueDuplicate\", \"FieldValueForbidden\", \
                     \"FieldValueInvalid\", \"FieldValueRequired\"",
                ),
                at(
                    ".properties[spec].x-kubernetes-validations[1].fieldPath",
                    "Invalid value: \".none\": must be a valid path",
                )
            ),
        ),
    ];
    let rows = rows.map(|(change, said)| (format!("spec.versions[0].schema.openAPIV3Schema.{change}"), said));
    let rows: Vec<(&str, &str)> = rows.iter().map(|(change, said)| (change.as_str(), said.as_str())).collect();
    each_is_refused(GROUP, RESOURCE, GOOD, &rows);
}

#[test]
fn good_schemas_of_all_sorts_are_taken() {
    for schema in [
        "{type: object, x-kubernetes-preserve-unknown-fields: true}",
        "{type: object, properties: {port: {x-kubernetes-int-or-string: true, anyOf: [{type: integer}, {type: string}]}}}",
        "{type: object, properties: {port: {x-kubernetes-int-or-string: true, allOf: [{anyOf: [{type: integer}, {type: string}]}, {pattern: a}]}}}",
        "{type: object, properties: {metadata: {type: object, properties: {name: {type: string, maxLength: 5}}}}}",
        "{type: object, properties: {pod: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}}}",
        "{type: object, properties: {spec: {type: object, default: {}, additionalProperties: {type: string}}}, required: [spec]}",
    ] {
        let change = format!("spec.versions[0].schema.openAPIV3Schema = {schema}");
        each_is_refused(GROUP, RESOURCE, GOOD, &[(&change, "")]);
    }
}
