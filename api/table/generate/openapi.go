package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"log"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

const v2Name = "swagger.json"

// documents are the server's OpenAPI documents without descriptions: v3 by path, v2 as swagger.json.
type documents map[string]object

func readDocuments(s *server) documents {
	var index struct{ Paths object }
	s.get("/openapi/v3", &index)
	out := documents{}
	read := func(name, path string) {
		var document object
		s.get(path, &document)
		out[name] = without("description", document, false).(object)
	}
	for name := range index.Paths {
		read(name, "/openapi/v3/"+name)
	}
	read(v2Name, "/openapi/v2")
	return out
}

func (d documents) definitionsOf(name string) object {
	found, _ := d[name]["definitions"].(object)
	if components, ok := d[name]["components"].(object); ok {
		found, _ = components["schemas"].(object)
	}
	return found
}

// v3Definitions returns the definitions of all v3 documents.
func (d documents) v3Definitions() map[string]object {
	out := map[string]object{}
	for name := range d {
		for full, definition := range d.definitionsOf(name) {
			if name != v2Name {
				out[full] = definition.(object)
			}
		}
	}
	return out
}

var referenceName = regexp.MustCompile(`"#/(?:components/schemas|definitions)/([^"]+)"`)

// upgrade returns the definitions that a document's paths refer to, at the libraries' release. Paths stay as they were served.
func (d documents) upgrade(name string, m *models, changed map[string]bool) object {
	served, out := d.definitionsOf(name), object{}
	var visit func(from any)
	visit = func(from any) {
		for _, found := range referenceName.FindAllSubmatch(marshal(from), -1) {
			full := string(found[1])
			if out[full] != nil {
				continue
			}
			old, _ := served[full].(object)
			out[full] = old
			if model := m.byName[full]; model != nil && (old == nil || !codecs[full]) {
				upgraded := inFormOf(name, model)
				for _, key := range []string{"x-kubernetes-group-version-kind", "x-kubernetes-unions"} {
					if old[key] != nil {
						upgraded[key] = old[key]
					}
				}
				if !reflect.DeepEqual(upgraded, unwrap(old, name == v2Name)) {
					out[full], changed[full] = upgraded, true
				}
			}
			visit(out[full])
		}
	}
	visit([]any{d[name]["paths"], d[name]["parameters"]})
	return out
}

// inFormOf copies a v3 definition in the OpenAPI version of a document. v2 has no defaults.
func inFormOf(name string, definition object) (out object) {
	text := marshal(definition)
	if name != v2Name {
		must(json.Unmarshal(text, &out))
		return out
	}
	must(json.Unmarshal(bytes.ReplaceAll(text, []byte(v3Prefix), []byte("#/definitions/")), &out))
	return unwrap(without("default", out, false), true).(object)
}

// unwrap replaces an allOf around one reference by that reference: always, or only where it has no other keys beside it.
func unwrap(value any, always bool) any {
	of, ok := value.(object)
	if !ok {
		return value
	}
	out := object{}
	for key, below := range of {
		if one, ok := below.([]any); ok && key == "allOf" && (always || len(of) == 1) {
			maps.Copy(out, one[0].(object))
		} else {
			out[key] = unwrap(below, always)
		}
	}
	return out
}

// without removes an OpenAPI keyword in place. `named` is true where the keys are field names.
func without(keyword string, value any, named bool) any {
	switch v := value.(type) {
	case object:
		if !named {
			delete(v, keyword)
		}
		for key, below := range v {
			without(keyword, below, key == "properties" && !named)
		}
	case []any:
		for _, below := range v {
			without(keyword, below, false)
		}
	}
	return value
}

// writeOpenAPI writes one line per document: its name, then its paths, parameters and definitions as JSON.
func writeOpenAPI(path string, d documents, m *models) {
	var plain bytes.Buffer
	changed := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(d)) {
		definitions := d.upgrade(name, m, changed)
		document := object{"paths": d[name]["paths"], "components": object{"schemas": definitions}}
		if name == v2Name {
			document = object{"paths": d[name]["paths"], "parameters": d[name]["parameters"], "definitions": definitions}
		}
		plain.WriteString(name + " " + string(marshal(document)) + "\n")
	}
	writeCompressed(path, plain.Bytes())
	log.Printf("openapi: %d documents; %d definitions are new or differ from the server's:\n  %s", len(d), len(changed),
		strings.Join(slices.Sorted(maps.Keys(changed)), "\n  "))
}

func writeCompressed(path string, plain []byte) {
	var out bytes.Buffer
	compressed, err := gzip.NewWriterLevel(&out, gzip.BestCompression)
	must(err)
	_, err = compressed.Write(plain)
	must(err)
	must(compressed.Close())
	write(path, out.String())
}

func marshal(value any) []byte {
	text, err := json.Marshal(value)
	must(err)
	return text
}
