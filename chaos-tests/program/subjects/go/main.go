// A replica for `fairlead chaos run program`, on etcd's Go client: it takes part in an election, and caches a prefix.
// It is correct unless --mistake turns on a deliberate bug. See docs/chaos/testing-a-program.md.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	unfencedWrite      = "unfenced-write"
	uncheckedCampaign  = "unchecked-campaign"
	watchFromNow       = "watch-from-now"
	relistKeepsDeleted = "relist-keeps-deleted"

	requestTimeout = 5 * time.Second
	retryAfter     = 100 * time.Millisecond
)

type replica struct {
	client  *clientv3.Client
	prefix  string
	mistake string
	file    *os.File
}

// report appends one line with one write, so that lines do not mix.
func (r *replica) report(words ...any) {
	if _, err := fmt.Fprintln(r.file, words...); err != nil {
		log.Fatal(err)
	}
}

func forever(name string, attempt func() error) {
	for {
		log.Printf("%s: %v", name, attempt())
		time.Sleep(retryAfter)
	}
}

func variable(name string) string {
	value := os.Getenv(name)
	if value == "" {
		log.Fatalf("%s is not set; start this program through `fairlead chaos run program`", name)
	}
	return value
}

func main() {
	mistakes := []string{unfencedWrite, uncheckedCampaign, watchFromNow, relistKeepsDeleted}
	mistake := flag.String("mistake", "", "a deliberate bug: "+strings.Join(mistakes, ", "))
	flag.Parse()
	if *mistake != "" && !slices.Contains(mistakes, *mistake) {
		log.Fatalf("--mistake has to be one of %s", strings.Join(mistakes, ", "))
	}
	file, err := os.OpenFile(variable("CHAOS_REPORT"), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(variable("CHAOS_ENDPOINTS"), ",")})
	if err != nil {
		log.Fatal(err)
	}
	r := &replica{client: client, prefix: variable("CHAOS_PREFIX"), mistake: *mistake, file: file}
	keys := map[string]string{}
	go forever("cache", func() error { return r.listAndWatch(keys) })
	forever("election", r.campaignAndLead)
}
