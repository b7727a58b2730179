package interop

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
)

// queueWorker is a share consumer whose jobs fail until the file of its database exists.
type queueWorker struct {
	t               *testing.T
	group, database string

	mu   sync.Mutex
	most int32 // the highest delivery count
	done map[int64]bool
}

// delivered checks a delivery against a delay of 2 s and an initial backoff of 1 s.
func (w *queueWorker) delivered(offset int64, delivery int32, ageMs int64, done bool) {
	if due := int64(2000 + 1000<<(delivery-1) - 1000); ageMs < due {
		w.t.Errorf("%s: delivery %d of offset %d came after %d ms, not %d", w.group, delivery, offset, ageMs, due)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.most = max(w.most, delivery)
	if done {
		w.done[offset] = true
	}
}

// runProgram runs a worker that prints the arguments of delivered, until the test ends.
func (w *queueWorker) runProgram(name string, args ...string) {
	cmd := exec.CommandContext(w.t.Context(), name, append(args, w.group, w.database)...)
	var printed strings.Builder
	cmd.Stderr = &printed
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		w.t.Error(err)
		return
	}
	for sc := bufio.NewScanner(out); sc.Scan(); {
		offset, delivery, ageMs, done := int64(0), int32(1), int64(0), false
		if _, err := fmt.Sscan(sc.Text(), &offset, &delivery, &ageMs, &done); err != nil {
			w.t.Errorf("%s prints %q", w.group, sc.Text())
		}
		w.delivered(offset, delivery, ageMs, done)
	}
	err = cmd.Wait()
	if w.t.Context().Err() == nil {
		w.t.Errorf("%s has ended: %v\n%s", w.group, err, tail(printed.String()))
	}
}

func (w *queueWorker) runFranz(seeds []string) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.ShareGroup(w.group), kgo.ConsumeTopics("jobs"),
		kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		w.t.Error(err)
		return
	}
	defer cl.Close()
	for ctx := w.t.Context(); ctx.Err() == nil; {
		for _, r := range cl.PollFetches(ctx).Records() {
			_, down := os.Stat(w.database)
			w.delivered(r.Offset, r.DeliveryCount(), time.Since(r.Timestamp).Milliseconds(), down == nil)
			if down != nil {
				r.Ack(kgo.AckRelease)
			}
		}
	}
}

func TestLongOutageOfWorkersLosesNoJob(t *testing.T) {
	c := serveCluster(t, "offsets.topic.num.partitions=3", "share.coordinator.state.topic.num.partitions=3")
	c.MustShell("kctl topic create jobs -p 1")
	database := filepath.Join(t.TempDir(), "database")
	var workers []*queueWorker
	for _, group := range []string{"java", "librdkafka", "franz-go"} {
		c.MustShell("kctl config set group " + group + " share.auto.offset.reset=earliest " +
			"share.delivery.count.limit=10 karst.share.retry.backoff.ms=1s karst.share.delivery.delay.ms=2s")
		workers = append(workers, &queueWorker{t: t, group: group, database: database, done: map[int64]bool{}})
	}
	java, python := javaArgs(tool(t, "KAFKA_JARS"), "clients/QueueWorker.java", c.bootstrap()), tool(t, "PYTHON")
	addresses := c.BootstrapServers()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { workers[0].runProgram("java", java...) })
	running.Go(func() { workers[1].runProgram(python, "clients/queue_worker.py", strings.Join(addresses, ",")) })
	running.Go(func() { workers[2].runFranz(addresses) })
	await := func(deliveries int32, done int) {
		for _, w := range workers {
			testkit.Await(t, func() error {
				w.mu.Lock()
				defer w.mu.Unlock()
				return testkit.ErrorUnless(w.most >= deliveries && len(w.done) == done,
					"%s is at delivery %d, and has done %d jobs", w.group, w.most, len(w.done))
			})
		}
	}
	for _, w := range workers {
		c.MustShell("kctl group wait " + w.group + " --members 1 --timeout 1m")
	}
	c.MustShell("seq 100 | kctl produce jobs")
	await(3, 0)
	leader, err := strconv.Atoi(strings.TrimSpace(c.MustKctl("partition", "list", "jobs", "-o", "go={{.leader}}")))
	if err != nil {
		t.Fatal(err)
	}
	c.MustShell("seq 100 | kctl produce jobs")
	c.restart(c.Broker(leader))
	await(5, 0)
	if err := os.WriteFile(database, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	await(5, 200)
	for _, w := range workers {
		c.MustShell("kctl group wait " + w.group + " --timeout 1m")
		c.MustShell("kctl share-group describe " + w.group + " | grep 'given up 0'")
	}
}
