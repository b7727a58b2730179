//go:build consoleload

package process

import (
	"flag"
	"fmt"
	"html"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	loadTopics   = flag.Int("load-topics", 2000, "topics of TestConsoleOfALargeCluster; each has 20 partitions and 5 groups")
	loadReplicas = flag.Int("load-replicas", 3, "their replication factor")
)

const loadPartitions, loadGroups = 20, 5

// TestConsoleOfALargeCluster measures time, so it needs a quiet machine.
func TestConsoleOfALargeCluster(t *testing.T) {
	c := proc.NewCluster(t, 3)
	c.Start()
	c.AwaitHealth()
	populate(t, c)
	for range 2 { // the first one reads the timestamps of all unread records
		began := time.Now()
		if n := strings.Count(c.MustKctl("group", "list", "-o", "jsonl"), `"lag":1,`); n != *loadTopics*loadGroups {
			t.Errorf("kctl lists %d groups with the right lag", n)
		}
		t.Logf("kctl group list: %v", time.Since(began))
	}
	measureRest(t, c)
	crawl(t, c.Broker(1))
	for _, path := range []string{"/doctor", "/moves/rebalance", "/moves"} { // the most expensive pages
		time.Sleep(5 * time.Second) // so they must wait for a new view
		timePage(t, c.Broker(1), path)
	}
	for _, path := range []string{"/metrics", "/metrics?scope=cluster"} {
		began := time.Now()
		_, body := getPage(t, c.Broker(1), path)
		t.Logf("%s: %v, %d lines", path, time.Since(began), strings.Count(body, "\n"))
	}
}

// populate gives each group an offset in every partition of its topic, and one record to read.
func populate(t *testing.T, c *proc.Cluster) {
	cl := e2ekit.Client(t, c.Broker(1).Addr, kgo.UnknownTopicRetries(-1))
	admin := kadm.NewClient(cl)
	admin.SetTimeoutMillis(120_000)
	var topics []string
	var records []*kgo.Record
	for i := range *loadTopics {
		topics, records = append(topics, fmt.Sprint("topic-", i)), append(records, &kgo.Record{Topic: fmt.Sprint("topic-", i)})
	}
	for some := range slices.Chunk(topics, 50) {
		made, err := admin.CreateTopics(t.Context(), loadPartitions, int16(*loadReplicas), nil, some...)
		if err != nil || made.Error() != nil {
			t.Fatal(err, made.Error())
		}
	}
	c.AwaitHealth()
	var wg sync.WaitGroup
	for some := range slices.Chunk(topics, 100) {
		wg.Go(func() {
			for i := range len(some) * loadGroups {
				topic := some[i/loadGroups]
				commitAt(t, cl, fmt.Sprint(topic, "-group-", i%loadGroups), topic, loadPartitions, 0)
			}
		})
	}
	wg.Wait()
	if err := cl.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d partitions, %d groups", *loadTopics*loadPartitions, *loadTopics*loadGroups)
}

// measureRest compares the seconds around the full minute, the only time at which an unused cluster
// view does any work, with the rest of the minute.
func measureRest(t *testing.T, c *proc.Cluster) {
	const slice, count = 5 * time.Second, 12
	time.Sleep(time.Until(time.Now().Add(slice).Truncate(time.Minute).Add(time.Minute - time.Second)))
	spent, before := make([][]time.Duration, len(c.Brokers)), resources(t, c)
	for range count {
		time.Sleep(slice)
		after := resources(t, c)
		for i := range after {
			spent[i] = append(spent[i], after[i].cpu-before[i].cpu)
		}
		before = after
	}
	var total float64
	for i, list := range spent {
		usual := slices.Sorted(slices.Values(list))[count/2]
		share := 100 * (list[0] - usual).Seconds() / 60
		total += share
		t.Logf("broker %d: read model %.2f%% of a core, %d MiB resident; CPU per %v: %v", i+1, share, before[i].memory>>20, slice, list)
	}
	if total >= 2 {
		t.Errorf("the read model uses %.2f%% of a core on all brokers together", total)
	}
}

func timePage(t *testing.T, b *proc.Broker, path string) string {
	began := time.Now()
	status, body := getPage(t, b, path)
	report, took := t.Logf, time.Since(began)
	if status != http.StatusOK || took >= time.Second {
		report = t.Errorf
	}
	report("%d %6d ms %8d bytes  %s", status, took.Milliseconds(), len(body), path)
	return body
}

// crawl follows the links from the first page, one of each shape. It skips exports, which hold all rows.
func crawl(t *testing.T, b *proc.Broker) {
	links, digits := regexp.MustCompile(`<a [^>]*href="([^"#]+)`), regexp.MustCompile(`\d+`)
	queue, seen := []*url.URL{{Path: "/"}}, map[string]bool{}
	for i := 0; i < len(queue); i++ {
		body := timePage(t, b, queue[i].String())
		if i == 0 && len(body) >= 150_000 {
			t.Error("the first page is too large")
		}
		for _, link := range links.FindAllStringSubmatch(body, -1) {
			u, err := queue[i].Parse(html.UnescapeString(link[1]))
			if err != nil || u.Host != "" || strings.HasPrefix(u.Path, "/debug") || len(u.Query()) > 2 || u.Query().Has("format") {
				continue
			}
			shape := fmt.Sprint(digits.ReplaceAllString(u.Path, ""), slices.Sorted(maps.Keys(u.Query())), u.Query().Get("tab"))
			if !seen[shape] {
				seen[shape], queue = true, append(queue, u)
			}
		}
	}
	if len(queue) < 12 {
		t.Errorf("only %d pages were found", len(queue))
	}
}
