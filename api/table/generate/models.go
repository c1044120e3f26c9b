package main

import (
	"cmp"
	"log"
	"reflect"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/version"
)

const v3Prefix = "#/components/schemas/"

type object = map[string]any

// models are OpenAPI v3 definitions of the libraries' types, derived from struct tags and markers.
type models struct {
	library *library
	// Definitions by name. Those of types with a codec come from the server, since no marker describes them.
	byName, fromServer map[string]object
}

// servedModels derives the definitions of all types that the resources use.
func servedModels(l *library, scheme *runtime.Scheme, resources []*resourceInfo, fromServer map[string]object) *models {
	m := &models{l, map[string]object{}, fromServer}
	for _, each := range []any{
		metav1.APIGroupList{}, metav1.APIResourceList{}, metav1.APIVersions{}, metav1.DeleteOptions{}, metav1.Status{},
		metav1.WatchEvent{}, version.Info{},
	} {
		m.add(reflect.TypeOf(each))
	}
	addKind := func(kind schema.GroupVersionKind) {
		t, ok := scheme.AllKnownTypes()[kind]
		if !ok {
			log.Panicf("the libraries lack %s: turn it off in supplement.txt", kind)
		}
		m.byName[m.add(t)]["x-kubernetes-group-version-kind"] = []object{{"group": kind.Group, "version": kind.Version, "kind": kind.Kind}}
	}
	for _, r := range resources {
		addKind(r.version.WithKind(r.Kind))
		if slices.Contains(r.Verbs, "list") {
			addKind(r.version.WithKind(r.Kind + "List"))
		}
		for _, sub := range r.subresources {
			if sub.Version != "" {
				addKind(schema.GroupVersionKind{Group: sub.Group, Version: sub.Version, Kind: sub.Kind})
			} else if !strings.HasSuffix(sub.Kind, "Options") { // options are query parameters
				addKind(r.version.WithKind(sub.Kind))
			}
		}
	}
	return m
}

// add derives the definition of a struct and of the types that it refers to, and returns its name.
func (m *models) add(t reflect.Type) string {
	full := name(t)
	if m.byName[full] != nil {
		return full
	}
	if codecs[full] {
		m.byName[full] = m.fromServer[full]
		return full
	}
	definition := object{"type": "object"}
	m.byName[full] = definition
	on := m.library.of(t).markers[t.Name()]
	set(definition, "x-kubernetes-map-type", cmp.Or(on.one("structType"), on.one("mapType")))
	properties := object{}
	if required := m.addFields(t, properties); len(required) > 0 {
		definition["required"] = required
	}
	if len(properties) > 0 {
		definition["properties"] = properties
	}
	return full
}

// addFields adds the fields of a struct, those of embedded structs too, and returns the required ones.
func (m *models) addFields(t reflect.Type, properties object) (required []string) {
	declared := m.library.of(t)
	for field := range t.Fields() {
		jsonName, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		if !field.IsExported() || jsonName == "-" {
			continue
		}
		if field.Anonymous && jsonName == "" {
			required = append(required, m.addFields(field.Type, properties)...)
			continue
		}
		jsonName = cmp.Or(jsonName, field.Name)
		on, omitted := declared.markers[t.Name()+"."+field.Name], strings.Contains(options, "omitempty")
		if on.has("required") || !on.has("optional") && !omitted {
			required = append(required, jsonName)
		}
		property := m.schemaOf(field.Type, omitted)
		if on.has("default") {
			property["default"] = declared.defaultValue(on.one("default"))
		}
		if on.has("listMapKey") {
			property["x-kubernetes-list-map-keys"] = on["listMapKey"]
		}
		set(property, "x-kubernetes-list-type", on.one("listType"))
		set(property, "x-kubernetes-map-type", cmp.Or(on.one("structType"), on.one("mapType")))
		set(property, "x-kubernetes-patch-strategy", field.Tag.Get("patchStrategy"))
		set(property, "x-kubernetes-patch-merge-key", field.Tag.Get("patchMergeKey"))
		properties[jsonName] = wrapReference(property)
	}
	return required
}

var scalarSchemas = map[reflect.Kind][2]string{
	reflect.Bool: {"boolean"}, reflect.String: {"string"}, reflect.Int32: {"integer", "int32"}, reflect.Int64: {"integer", "int64"},
	reflect.Float64: {"number", "double"},
}

// schemaOf describes a value of a type. Its default is Go's zero value, where an encoder would write that.
func (m *models) schemaOf(t reflect.Type, omitted bool) object {
	switch t.Kind() {
	case reflect.Pointer:
		out := m.schemaOf(t.Elem(), true)
		delete(out, "default")
		return out
	case reflect.Struct:
		out := object{"$ref": v3Prefix + m.add(t)}
		if !codecs[name(t)] {
			out["default"] = object{}
		}
		return out
	case reflect.Map:
		return object{"type": "object", "additionalProperties": wrapReference(m.schemaOf(t.Elem(), false))}
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return object{"type": "string", "format": "byte"}
		}
		return object{"type": "array", "items": wrapReference(m.schemaOf(t.Elem(), false))}
	}
	scalar, ok := scalarSchemas[t.Kind()]
	if !ok {
		log.Panicf("no schema for %s", t)
	}
	out := object{"type": scalar[0]}
	set(out, "format", scalar[1])
	if !omitted {
		out["default"] = reflect.Zero(t).Interface()
	}
	if values := m.library.enum(t); len(values) > 0 {
		out["enum"] = values
	}
	return out
}

// OpenAPI v3 allows no other keys beside $ref.
func wrapReference(of object) object {
	if reference, ok := of["$ref"]; ok && len(of) > 1 {
		delete(of, "$ref")
		of["allOf"] = []object{{"$ref": reference}}
	}
	return of
}

func set(in object, key, value string) {
	if value != "" {
		in[key] = value
	}
}
