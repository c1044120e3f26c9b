package main

import (
	"cmp"
	"encoding/json"
	"os"
	"regexp"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"
)

// What Go's struct tags do not say: how lists and maps merge, which fields are required, what is filled in.
type topology struct {
	fields map[string][]string // words by "type field"
	atomic map[string]bool     // types that are replaced as a whole
}

func (t topology) words(full, field string) []string { return t.fields[full+" "+field] }

type property struct {
	Default  any       `json:"default"`
	ListType string    `json:"x-kubernetes-list-type"`
	Keys     []string  `json:"x-kubernetes-list-map-keys"`
	MapType  string    `json:"x-kubernetes-map-type"`
	Enum     []string  `json:"enum"`
	Items    *property `json:"items"`
	Values   *property `json:"additionalProperties"`
}

type definition struct {
	Properties map[string]property `json:"properties"`
	Required   []string            `json:"required"`
	MapType    string              `json:"x-kubernetes-map-type"`
}

// The models of served types first; for group versions that 1.36 no longer serves, the apply configurations' schema.
func readTopology(served *models, scheme *runtime.Scheme) topology {
	out := topology{map[string][]string{}, map[string]bool{}}
	known := map[string]bool{}
	for full, d := range served.definitions() {
		known[full] = true
		if d.MapType == "atomic" {
			out.atomic[full] = true
		}
		for field, p := range d.Properties {
			out.fields[full+" "+field] = p.words(contains(d.Required, field))
		}
	}
	out.readApplyConfigurations(served.library.dirs["k8s.io/client-go/kubernetes/scheme"]+"/../..", known)

	// The apply configurations' schema has no enumerations, so these come from the markers for unserved types too.
	every := &models{served.library, map[string]object{}, served.fromServer}
	for _, t := range scheme.AllKnownTypes() {
		if strings.HasPrefix(t.PkgPath(), "k8s.io/api/") {
			every.add(t)
		}
	}
	for full, d := range every.definitions() {
		for field, p := range d.Properties {
			p = *cmp.Or(p.Items, p.Values, &p)
			key := full + " " + field
			if words, ok := out.fields[key]; ok && len(p.Enum) > 0 {
				out.fields[key] = append(words, "enum="+strings.ReplaceAll(strings.Join(p.Enum, ","), " ", "+"))
			}
		}
	}
	return out
}

func (m *models) definitions() (out map[string]definition) {
	must(json.Unmarshal(marshal(m.byName), &out))
	return out
}

func (p property) words(required bool) []string {
	var out []string
	if required {
		out = append(out, "required")
	}
	switch p.ListType {
	case "":
	case "map":
		out = append(out, "list=map:"+strings.Join(p.Keys, ","))
	default:
		out = append(out, "list="+p.ListType)
	}
	if p.MapType != "" {
		out = append(out, "map="+p.MapType)
	}
	if word := defaultWord(p.Default); word != "" {
		out = append(out, word)
	}
	return out
}

func defaultWord(value any) string {
	switch value.(type) {
	case nil, map[string]any:
		return ""
	}
	text, err := json.Marshal(value)
	must(err)
	return "default=" + string(text)
}

// Go's zero values are what is there anyway, unless they are left out.
func isIdle(word string, omitted bool) bool {
	switch word {
	case `default=""`, "default=0", "default=false":
		return !omitted
	}
	return false
}

// An embedded struct is none in OpenAPI: its fields are those of the struct around it.
func (t topology) embed(outer, inner string) {
	for key, words := range t.fields {
		if field, ok := strings.CutPrefix(key, outer+" "); ok && t.fields[inner+" "+field] == nil {
			t.fields[inner+" "+field] = words
		}
	}
}

type applyType struct {
	List *struct {
		ElementRelationship string   `json:"elementRelationship"`
		Keys                []string `json:"keys"`
	} `json:"list"`
	Map *struct {
		ElementRelationship string `json:"elementRelationship"`
		Fields              []struct {
			Name    string    `json:"name"`
			Type    applyType `json:"type"`
			Default any       `json:"default"`
		} `json:"fields"`
	} `json:"map"`
}

func (t topology) readApplyConfigurations(clientDir string, known map[string]bool) {
	source, err := os.ReadFile(clientDir + "/applyconfigurations/internal/internal.go")
	must(err)
	text := regexp.MustCompile("(?s)YAMLObject\\(`(.*?)`\\)").FindSubmatch(source)[1]
	var document struct {
		Types []struct {
			Name string `json:"name"`
			applyType
		} `json:"types"`
	}
	must(yaml.Unmarshal(text, &document))
	for _, d := range document.Types {
		if known[d.Name] || d.Map == nil {
			continue
		}
		if d.Map.ElementRelationship == "atomic" {
			t.atomic[d.Name] = true
		}
		for _, field := range d.Map.Fields {
			p := property{Default: field.Default}
			if list := field.Type.List; list != nil {
				switch {
				case list.ElementRelationship == "atomic":
					p.ListType = "atomic"
				case len(list.Keys) > 0:
					p.ListType, p.Keys = "map", list.Keys
				default:
					p.ListType = "set"
				}
			}
			if field.Type.Map != nil && field.Type.Map.ElementRelationship == "atomic" {
				p.MapType = "atomic"
			}
			t.fields[d.Name+" "+field.Name] = p.words(false)
		}
	}
}

func contains(list []string, word string) bool {
	for _, each := range list {
		if each == word {
			return true
		}
	}
	return false
}
