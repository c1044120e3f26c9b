package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"log"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// resourceInfo is a resource in one version: its discovery entry, and how it is stored.
type resourceInfo struct {
	metav1.APIResource
	version      schema.GroupVersion
	subresources []metav1.APIResource
	prefix       string // of its etcd keys; empty if it is not stored
	storage      schema.GroupVersion
}

func versionPath(version schema.GroupVersion) string {
	if version.Group == "" {
		return "/api/" + version.Version
	}
	return "/apis/" + version.String()
}

func (r *resourceInfo) collection() string {
	if r.Namespaced {
		return versionPath(r.version) + "/namespaces/default/" + r.Name
	}
	return versionPath(r.version) + "/" + r.Name
}

func (r *resourceInfo) groupResource() schema.GroupResource {
	return schema.GroupResource{Group: r.version.Group, Resource: r.Name}
}

func compareResources(a, b *resourceInfo) int {
	return cmp.Or(cmp.Compare(a.version.Group, b.version.Group), cmp.Compare(a.version.Version, b.version.Version), cmp.Compare(a.Name, b.Name))
}

func storageHash(version schema.GroupVersion, kind string) string {
	sum := sha256.Sum256([]byte(version.Group + "/" + version.Version + "/" + kind))
	return base64.StdEncoding.EncodeToString(sum[:8])
}

// discover reads the server's resources. The storage version is the one that has the storageVersionHash in discovery.
func discover(s *server, known []schema.GroupVersion) []*resourceInfo {
	var groups metav1.APIGroupList
	s.get("/apis", &groups)
	versions := []schema.GroupVersion{{Version: "v1"}}
	for _, group := range groups.Groups {
		for _, each := range group.Versions {
			versions = append(versions, schema.GroupVersion{Group: group.Name, Version: each.Version})
		}
	}
	var out []*resourceInfo
	for _, version := range versions {
		var list metav1.APIResourceList
		s.get(versionPath(version), &list)
		byName := map[string]*resourceInfo{}
		for _, entry := range list.APIResources { // sorted, so a resource precedes its subresources
			if parent, sub, ok := strings.Cut(entry.Name, "/"); ok {
				entry.Name = sub
				byName[parent].subresources = append(byName[parent].subresources, entry)
				continue
			}
			r := &resourceInfo{APIResource: entry, version: version}
			byName[entry.Name] = r
			if entry.StorageVersionHash == "" {
				continue
			}
			at := slices.IndexFunc(known, func(v schema.GroupVersion) bool { return storageHash(v, entry.Kind) == entry.StorageVersionHash })
			if at < 0 {
				log.Panicf("no known version has the storage hash of %s", r.groupResource())
			}
			r.prefix, r.storage = s.keyPrefix(r), known[at]
		}
		out = slices.AppendSeq(out, maps.Values(byName))
	}
	slices.SortFunc(out, compareResources)
	return out
}

// supplemented returns the resources of the libraries' release.
func supplemented(served []*resourceInfo, extra supplement) []*resourceInfo {
	storage := map[schema.GroupResource]schema.GroupVersion{}
	for _, r := range served {
		storage[r.groupResource()] = r.storage
	}
	for name, version := range extra.storage {
		storage[name] = schema.GroupVersion{Group: name.Group, Version: version}
	}
	all := slices.Concat(extra.resources, served)
	slices.SortStableFunc(all, compareResources)
	all = slices.CompactFunc(all, func(a, b *resourceInfo) bool { return compareResources(a, b) == 0 })
	for _, r := range all {
		if r.storage = storage[r.groupResource()]; r.prefix != "" && r.storage.Empty() {
			log.Panicf("supplement.txt: %s needs a storage version", r.groupResource())
		}
	}
	return all
}

// resourceTable writes one line per resource and one indented line per subresource.
func resourceTable(all []*resourceInfo) string {
	var out strings.Builder
	list := func(key string, values []string) {
		if len(values) > 0 {
			fmt.Fprintf(&out, " %s=%s", key, strings.Join(values, ","))
		}
	}
	for _, r := range all {
		scope := "cluster"
		if r.Namespaced {
			scope = "namespaced"
		}
		fmt.Fprintf(&out, "resource %s %s %s %s %s", r.version, r.Name, r.SingularName, r.Kind, scope)
		list("verbs", r.Verbs)
		list("categories", r.Categories)
		list("short", r.ShortNames)
		if r.prefix != "" {
			fmt.Fprintf(&out, " key=%s storage=%s hash=%s", r.prefix, r.storage, storageHash(r.storage, r.Kind))
		}
		for _, sub := range r.subresources {
			kind := sub.Kind
			if sub.Version != "" {
				kind = schema.GroupVersion{Group: sub.Group, Version: sub.Version}.String() + "." + kind
			}
			fmt.Fprintf(&out, "\n %s %s", sub.Name, kind)
			list("verbs", sub.Verbs)
		}
		out.WriteByte('\n')
	}
	return out.String()
}
