package main

import (
	"bytes"
	"encoding/json"
	"log"
	"math/rand"
	"reflect"
	"sort"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/kube-openapi/pkg/validation/spec"
)

// What upstream's patches and managers make of every kind that has metadata: one JSON object a line.
type patchRecord struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	// Two objects of the kind.
	A json.RawMessage `json:"a"`
	B json.RawMessage `json:"b"`
	// The strategic merge patch that leads from one to the other, and what it makes of A.
	Patch   json.RawMessage `json:"patch,omitempty"`
	Patched json.RawMessage `json:"patched,omitempty"`
	// The managers of A as somebody creates it, and of B as another one replaces A by it.
	Created json.RawMessage `json:"created,omitempty"`
	Updated json.RawMessage `json:"updated,omitempty"`
	// C applied to B, first as it is and then by force; then D, which says less.
	C         json.RawMessage `json:"c"`
	D         json.RawMessage `json:"d"`
	Conflicts string          `json:"conflicts,omitempty"`
	Applied   json.RawMessage `json:"applied,omitempty"`
	Reapplied json.RawMessage `json:"reapplied,omitempty"`
	Error     string          `json:"error,omitempty"`
}

// Defaults are somebody else's matter.
type noDefaults struct{}

func (noDefaults) Default(runtime.Object) {}

func writePatches(path string, m *models, scheme *runtime.Scheme, all []kind) {
	var definitions map[string]*spec.Schema
	must(json.Unmarshal(marshal(m.byName), &definitions))
	types, err := managedfields.NewTypeConverter(definitions, false)
	must(err)
	var plain bytes.Buffer
	count := 0
	for i, k := range all {
		if k.everywhere {
			continue
		}
		if _, err := meta.Accessor(k.new(scheme)); err != nil {
			continue
		}
		for round := range 3 {
			if record := recordPatches(scheme, types, k, int64(1000*i+round)); record != nil {
				line, err := json.Marshal(record)
				must(err)
				plain.Write(line)
				plain.WriteByte('\n')
				count++
			}
		}
	}
	writeCompressed(path, plain.Bytes())
	log.Printf("patches: %d records, %d bytes plain", count, plain.Len())
}

// An object of which a random half is filled in; those with the same name are one object at two times.
func sample(scheme *runtime.Scheme, k kind, seed int64) runtime.Object {
	object := k.new(scheme)
	f := &filler{random: rand.New(rand.NewSource(seed)), next: int(seed % 7), stack: map[reflect.Type]int{}, variant: "some"}
	f.fill(reflect.ValueOf(object).Elem())
	object.GetObjectKind().SetGroupVersionKind(k.GroupVersionKind)
	accessor, err := meta.Accessor(object)
	must(err)
	accessor.SetName("name")
	accessor.SetUID("uid")
	accessor.SetManagedFields(nil)
	return object
}

func recordPatches(scheme *runtime.Scheme, types managedfields.TypeConverter, k kind, seed int64) *patchRecord {
	a, b := sample(scheme, k, seed), sample(scheme, k, seed+100)
	c, d := sample(scheme, k, seed+200), sample(scheme, k, seed+300)
	record := &patchRecord{APIVersion: k.GroupVersion().String(), Kind: k.Kind, A: encodeJSON(a), B: encodeJSON(b), C: encodeJSON(c), D: encodeJSON(d)}

	if patch, err := strategicpatch.CreateTwoWayMergePatch(record.A, record.B, k.new(scheme)); err == nil {
		if patched, err := strategicpatch.StrategicMergePatch(record.A, patch, k.new(scheme)); err == nil {
			into := k.new(scheme)
			if json.Unmarshal(patched, into) == nil {
				record.Patch, record.Patched = patch, encodeJSON(into)
			}
		}
	}

	manager, err := managedfields.NewDefaultFieldManager(types, scheme, noDefaults{}, scheme, k.GroupVersionKind, k.GroupVersion(), "", nil)
	must(err)
	created, err := manager.Update(k.new(scheme), a.DeepCopyObject(), "creator")
	if err != nil {
		if !strings.Contains(err.Error(), "no corresponding type") {
			record.Error = sortedLines(err)
			return record
		}
		return nil
	}
	record.Created = managers(created)
	updated, err := manager.Update(created, b.DeepCopyObject(), "updater")
	if err != nil {
		record.Error = sortedLines(err)
		return record
	}
	record.Updated = managers(updated)
	if _, err := manager.Apply(updated, configuration(record.C), "applier", false); err != nil {
		record.Conflicts = sortedLines(err)
	}
	applied, err := manager.Apply(updated, configuration(record.C), "applier", true)
	if err != nil {
		record.Error = sortedLines(err)
		return record
	}
	managers(applied)
	record.Applied = encodeJSON(applied)
	reapplied, err := manager.Apply(applied, configuration(record.D), "applier", true)
	if err != nil {
		record.Error = sortedLines(err)
		return record
	}
	managers(reapplied)
	record.Reapplied = encodeJSON(reapplied)
	return record
}

// Upstream goes through maps in any order.
func sortedLines(err error) string {
	lines := strings.Split(err.Error(), "\n")
	sort.Strings(lines)
	return strings.Join(lines, "\n")
}

// As a client sends it: without what the server says.
func configuration(text []byte) runtime.Object {
	object := &unstructured.Unstructured{}
	must(object.UnmarshalJSON(text))
	object.SetUID("")
	return object
}

// The object's managers; their times are taken away, here and from the object.
func managers(object runtime.Object) json.RawMessage {
	accessor, err := meta.Accessor(object)
	must(err)
	entries := accessor.GetManagedFields()
	for i := range entries {
		entries[i].Time = nil
	}
	accessor.SetManagedFields(entries)
	if entries == nil {
		entries = []metav1.ManagedFieldsEntry{}
	}
	text, err := json.Marshal(entries)
	must(err)
	return text
}
