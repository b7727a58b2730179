package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/karsttest"
)

// harness runs kctl commands. It has a client of its own, to compare kctl's output with the actual
// state of the cluster.
type harness struct {
	*testing.T
	addr   string
	config string // client properties of the commands, if any
	cl     *kgo.Client
	adm    *kadm.Client
	// failures, if set, collects the messages of Errorf instead of failing the test.
	failures *[]string
}

func (w harness) Errorf(format string, args ...any) {
	w.Helper()
	if w.failures != nil {
		*w.failures = append(*w.failures, fmt.Sprintf(format, args...))
	} else {
		w.T.Errorf(format, args...)
	}
}

// withFastGroups adds settings that make the first group of a cluster start without delay.
func withFastGroups(opts ...karsttest.Option) []karsttest.Option {
	return append(opts, karsttest.Setting("group.initial.rebalance.delay.ms", "0"), karsttest.Setting("offsets.topic.num.partitions", "1"))
}

// shortFetchWait is for a consumer with an offset that is out of range. After resetting that offset,
// the client first waits for the pending fetch of the other partitions, by default for 5 s. Half a
// second is still long enough for kctl to see an empty poll.
const shortFetchWait string = " -X fetch.max.wait.ms=500"

func newHarness(t *testing.T, addr string) harness {
	w := harness{T: t, addr: addr}
	w.cl = w.client()
	w.adm = kadm.NewClient(w.cl)
	return w
}

func startSingleBroker(t *testing.T, opts ...karsttest.Option) harness {
	return newHarness(t, karsttest.Start(t, withFastGroups(opts...)...).Bootstrap()[0])
}

func (w harness) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(w.addr), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(10*time.Millisecond))...)
	w.check(err)
	w.Cleanup(cl.Close)
	return cl
}

func (w harness) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w harness) argv(line string) []string {
	if w.config != "" {
		line += " --command-config " + w.config
	}
	return append(strings.Fields(line), "--bootstrap-server", w.addr)
}

// expect runs a command, checks its exit status and matches its output against patterns. A pattern
// that starts with ! must not match.
func (w harness) expect(line string, status int, patterns ...string) (stdout string) {
	w.Helper()
	stdout, stderr, got := execute(w.T, "", w.argv(line)...)
	if got != status {
		w.Errorf("kctl %s: status %d, want %d\n%s%s", line, got, status, stdout, stderr)
	}
	for _, p := range patterns {
		if pattern, negated := strings.CutPrefix(p, "!"); regexp.MustCompile(pattern).MatchString(stdout+stderr) == negated {
			w.Errorf("kctl %s: want %s in\n%s%s", line, p, stdout, stderr)
		}
	}
	return stdout
}

// background starts a command; the function it returns interrupts it.
func (w harness) background(line string) (interrupt func()) {
	ctx, cancel := context.WithCancel(w.Context())
	s, _, _ := clitest.NewSession("", nil)
	done := make(chan error, 1)
	go func() { done <- run(ctx, s, w.argv(line)) }()
	return func() { cancel(); w.Log("interrupted:", <-done) }
}

func (w harness) file(text string) string {
	name := filepath.Join(w.TempDir(), "f")
	w.check(os.WriteFile(name, []byte(text), 0o600))
	return name
}

func (w harness) waitUntil(what string, ok func() bool) {
	w.Helper()
	for deadline := time.Now().Add(time.Minute); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			w.Fatal("timed out waiting until " + what)
		}
	}
}

// fill writes counts[p] records to each partition p.
func (w harness) fill(topic, value string, counts ...int) {
	w.Helper()
	var records []*kgo.Record
	for p, n := range counts {
		for range n {
			records = append(records, &kgo.Record{Topic: topic, Partition: int32(p), Value: []byte(value)})
		}
	}
	w.check(w.cl.ProduceSync(w.Context(), records...).FirstErr())
}

// commit gives a group the offset at[p] in each partition p.
func (w harness) commit(group, topic string, at ...int64) {
	w.Helper()
	offsets := kadm.Offsets{}
	for p, o := range at {
		offsets.AddOffset(topic, int32(p), o, -1)
	}
	w.waitUntil("a commit succeeds", func() bool { return w.adm.CommitAllOffsets(w.Context(), group, offsets) == nil })
}

func (w harness) offsets(group string) string {
	fetched, _ := w.adm.FetchOffsets(w.Context(), group)
	var at []string
	for _, o := range fetched.Sorted() {
		at = append(at, fmt.Sprint(o.At))
	}
	return strings.Join(at, " ")
}

func (w harness) assertOffsets(group, want string) {
	w.Helper()
	if got := w.offsets(group); got != want {
		w.Errorf("group %s has offsets %q, want %q", group, got, want)
	}
}
