// Runs the storage layer and the watch cache of k8s.io/apiserver on the store, with that library's exported test functions.
//
// Usage: kubernetes-storage -store PROGRAM [-test.run PATTERN] [-test.v]
//
// Each case starts a member of its own on loopback, because the functions expect an empty store. PROGRAM may also be etcd.
package main

import (
	"flag"
	"regexp"
	"testing"
)

var program = flag.String("store", "", "path of the store's program, named etcd")

// A scenario is one test function with what it needs.
type scenario struct {
	name    string
	options options
	run     func(t *testing.T, f *fixture)
}

func group(name string, cached bool, lists ...[]scenario) testing.InternalTest {
	return testing.InternalTest{Name: name, F: func(t *testing.T) {
		for _, list := range lists {
			for _, each := range list {
				t.Run(each.name, func(t *testing.T) {
					each.options.cached = cached
					each.run(t, newFixture(t, each.options))
				})
			}
		}
	}}
}

func main() {
	testing.Main(regexp.MatchString, []testing.InternalTest{
		group("Storage", false, onBothLayers(), onStorage(), []scenario{{name: "StreamedList", run: streamedList}}),
		group("Cache", true, onBothLayers(), onCache()),
		group("CacheStart", false, []scenario{{name: "Streamed", run: streamedCacheStart}}),
	}, nil, nil)
}
