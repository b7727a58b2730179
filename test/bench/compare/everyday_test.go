//go:build compare && linux

package compare

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

var everydayEvents = flag.Int("events", 500_000, "records of a run of an everyday workload, from 20,000 on")

// clickEvents returns n lines for kcat. Each has one of n/5 keys, a tab and some 400 B of JSON.
func clickEvents(n int) (lines [][]byte) {
	r, words := rand.New(rand.NewPCG(1, 2)), make([]string, 2000)
	for i := range words {
		for range 3 + r.IntN(7) {
			words[i] += string('a' + r.Int32N(26))
		}
	}
	some := func(n int, between string, of ...string) string {
		picked := make([]string, n)
		for i := range picked {
			picked[i] = of[r.IntN(len(of))]
		}
		return strings.Join(picked, between)
	}
	for i := range n {
		user := r.IntN(n / 5)
		line := fmt.Appendf(nil, "user-%d\t"+`{"id":"%016x%016x","time":%d,"user":%d,"type":%q,"path":"/%s",`+
			`"agent":"Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/%d.0","country":%q,"query":%q,"items":[`,
			user, r.Uint64(), r.Uint64(), 1_790_000_000_000+3*int64(i), user,
			some(1, "", "view", "click", "add_to_cart", "order"), some(3, "/", words...), 120+r.IntN(21),
			some(1, "", "DE", "US", "JP", "BR", "IN"), some(8, " ", words...))
		for range 1 + r.IntN(4) {
			line = fmt.Appendf(line, `{"sku":%d,"price":%.2f},`, r.IntN(50_000), 100*r.Float64())
		}
		lines = append(lines, append(line[:len(line)-1], "]}\n"...))
	}
	return lines
}

// kcat returns a command that runs kcat, a librdkafka client. It uses TLS if a CA file is given.
func (c target) kcat(ca, format string, args ...any) *exec.Cmd {
	flags := []string{"-b", c.addr}
	if ca != "" {
		flags = []string{"-b", c.tlsAddr, "-X", "security.protocol=ssl", "-X", "ssl.ca.location=" + ca}
	}
	flags = append(flags, strings.Fields(fmt.Sprintf(format, args...))...)
	return inside(c.lan.clients, exec.Command("kcat", flags...))
}

// kcatProducer has the flags of all producers; kcat reads \t as a tab.
const kcatProducer = `-P -K \t -X enable.idempotence=true `

// cpuFor measures the brokers' CPU time for some work.
func (c target) cpuFor(t *testing.T, work func()) sample {
	before := c.cpuSeconds(t)
	work()
	return sample{"CPU": c.cpuSeconds(t) - before}
}

// everyday has the files of the everyday workloads.
type everyday struct{ events, few, ca string }

func everydayWorkloads(t *testing.T) []workload {
	lines := clickEvents(*everydayEvents)
	file := func(lines [][]byte) string { return certstest.WriteTempFile(t, string(bytes.Join(lines, nil))) }
	e := everyday{file(lines), file(lines[:len(lines)/100]), certstest.WriteTempFile(t, testCA.CertPEM)}
	cpu := func(goal float64) []gauge { return []gauge{{name: "CPU", unit: "s", goal: goal}} }
	segments := fmt.Sprint("segment.bytes=", max(1<<20, 64*len(lines)))
	return []workload{
		{"produce JSON, not compressed", cpu(0.3), e.produce("none", "")},
		{"produce JSON with lz4", cpu(0.3), e.produce("lz4", "")},
		{"produce JSON with snappy", cpu(0.3), e.produce("snappy", "")},
		{"produce JSON with zstd", cpu(0.4), e.produce("zstd", "")},
		{"produce JSON with gzip", cpu(0.6), e.produce("gzip", "")},
		{"produce JSON with lz4 over TLS", cpu(0.3), e.produce("lz4", e.ca)},
		{"consume JSON over TLS", cpu(0.3), onNewTopic(12, e.consume)},
		{"one record per request, 20 producers, TLS", cpu(0), onNewTopic(12, e.singleRecords)},
		{"compact JSON with lz4", cpu(0.3), onNewTopic(1, e.compact, segments, "retention.ms=-1")},
	}
}

func (e everyday) fill(t *testing.T, c target, topic, codec, ca string) {
	output(t, c.kcat(ca, kcatProducer+"-t %s -z %s -l %s", topic, codec, e.events))
}

func (e everyday) produce(codec, ca string) func(*testing.T, target) sample {
	return onNewTopic(12, func(t *testing.T, c target, topic string) sample {
		return c.cpuFor(t, func() { e.fill(t, c, topic, codec, ca) })
	})
}

func (e everyday) consume(t *testing.T, c target, topic string) sample {
	e.fill(t, c, topic, "none", "")
	return c.cpuFor(t, func() {
		read := output(t, c.kcat(e.ca, "-C -t %s -o 1 -e -q -f . -X queued.min.messages=1000000 "+
			"-X queued.max.messages.kbytes=1000000 -X fetch.wait.max.ms=10", topic))
		if len(read) != *everydayEvents {
			t.Fatalf("%d records were read", len(read))
		}
	})
}

func (e everyday) singleRecords(t *testing.T, c target, topic string) sample {
	return c.cpuFor(t, func() {
		var producers []*exec.Cmd
		for range 20 {
			p := c.kcat(e.ca, kcatProducer+"-t %s -X linger.ms=0 -X batch.num.messages=1 -l %s", topic, e.few)
			launch(t, p)
			producers = append(producers, p)
		}
		for _, p := range producers {
			must(t, p.Wait())
		}
	})
}

// compact uses a log with ten records per key, and ends when the log has shrunk to less than a
// third of its size.
func (e everyday) compact(t *testing.T, c target, topic string) sample {
	e.fill(t, c, topic, "lz4", "")
	e.fill(t, c, topic, "lz4", "")
	full, client := c.logBytes(topic), c.connect(t)
	defer client.Close()
	return c.cpuFor(t, func() {
		must(t, beginCompaction(t.Context(), client, topic))
		await(t, "the topic is compacted", func() bool { return c.logBytes(topic) < full/3 })
	})
}

// logBytes returns the size of partition 0 on the first broker.
func (c target) logBytes(topic string) (sum int64) {
	segments, _ := filepath.Glob(filepath.Join(c.dirs[0], topic+"-0", "*.log")) // the pattern is valid
	for _, path := range segments {
		if file, err := os.Stat(path); err == nil { // the cleaner may have removed it
			sum += file.Size()
		}
	}
	return sum
}

func beginCompaction(ctx context.Context, c *kgo.Client, topic string) error {
	altered, err := kadm.NewClient(c).AlterTopicConfigs(ctx, []kadm.AlterConfig{
		{Name: "cleanup.policy", Value: new("compact")}, {Name: "min.cleanable.dirty.ratio", Value: new("0.01")},
	}, topic)
	if err != nil {
		return err
	}
	return altered[0].Err
}
