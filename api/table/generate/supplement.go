package main

import (
	_ "embed"
	"log"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

//go:embed supplement.txt
var supplementText string

// supplement is what the libraries' release has and the server's release lacks. supplement.txt describes the format.
type supplement struct {
	off       []string
	resources []*resourceInfo
	storage   map[schema.GroupResource]string
	columns   map[string]string // lines by "group Kind"
}

func readSupplement() supplement {
	out := supplement{storage: map[schema.GroupResource]string{}, columns: map[string]string{}}
	table := ""
	for line := range strings.Lines(supplementText) {
		words := strings.Fields(line)
		switch {
		case len(words) == 0 || words[0] == "#":
		case line[0] == ' ' && table != "":
			out.columns[table] += line
		case words[0] == "table" && len(words) == 3:
			table = words[1] + " " + words[2]
		case words[0] == "off" && len(words) == 2:
			out.off = append(out.off, words[1])
		case words[0] == "storage" && len(words) == 3:
			out.storage[schema.ParseGroupResource(words[1])] = words[2]
		case words[0] == "resource" && len(words) >= 5:
			out.resources = append(out.resources, addedResource(words[1:]))
		default:
			log.Panicf("supplement.txt: cannot parse %q", line)
		}
	}
	return out
}

func addedResource(words []string) *resourceInfo {
	version, err := schema.ParseGroupVersion(words[0])
	must(err)
	plural, kind := words[1], words[2]
	r := &resourceInfo{version: version, prefix: plural, APIResource: metav1.APIResource{
		Name: plural, SingularName: strings.ToLower(kind), Kind: kind, Namespaced: words[3] == "namespaced",
		Verbs: []string{"create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"},
	}}
	for _, word := range words[4:] {
		if category, ok := strings.CutPrefix(word, "category="); ok {
			r.Categories = append(r.Categories, category)
		} else {
			r.subresources = append(r.subresources, metav1.APIResource{Name: word, Kind: kind, Verbs: []string{"get", "patch", "update"}})
		}
	}
	return r
}
