package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const sampleController = `{"metadata":{"name":"sample"},"spec":{"selector":{"a":"b"},
	"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}`

// columnTable requests a Table of every resource and writes its column definitions, without their descriptions.
func columnTable(s *server, served []*resourceInfo, extra supplement) string {
	columns := func(path string) string {
		var table metav1.Table
		s.call("GET", path, "application/json;as=Table;v=v1;g=meta.k8s.io", "", &table)
		var out strings.Builder
		for _, c := range table.ColumnDefinitions {
			fmt.Fprintf(&out, " %s %s %d %q\n", c.Type, cmp.Or(c.Format, "-"), c.Priority, c.Name)
		}
		return out.String()
	}
	// Roles have no columns of their own, so they show the default.
	fallback := columns("/apis/rbac.authorization.k8s.io/v1/roles")
	tables := map[string]string{"* *": fallback}
	for _, r := range served {
		if !slices.Contains(r.Verbs, "list") {
			continue
		}
		path := r.collection()
		if r.Kind == "ComponentStatus" {
			path += "/etcd-0" // a list would probe the ports of a scheduler and a controller manager
		}
		if own := columns(path); own != fallback {
			tables[cmp.Or(r.version.Group, "core")+" "+r.Kind] = own
		}
	}
	// A Scale cannot be listed, so an object with that subresource is needed.
	const controllers = "/api/v1/namespaces/default/replicationcontrollers"
	s.call("POST", controllers, "application/json", sampleController, new(any))
	tables["autoscaling Scale"] = columns(controllers + "/sample/scale")
	maps.Copy(tables, extra.columns)

	var out strings.Builder
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		out.WriteString("table " + name + "\n" + tables[name])
	}
	return out.String()
}
