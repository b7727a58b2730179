package process

import (
	"bufio"
	"context"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestAdviceForGroupsThatLoseRecords(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	c.Start()
	c.MustKctl("topic", "create", "t", "-p", "1", "-c", "retention.ms=1h")
	cl := e2ekit.PlainClient(t, c)
	for range 5 {
		r := &kgo.Record{Topic: "t", Timestamp: time.Now().Add(-30 * time.Minute)}
		e2ekit.NoError(t, cl.ProduceSync(t.Context(), r).FirstErr())
	}
	var first kadm.Offsets
	first.AddOffset("t", 0, 0, -1)
	testkit.Eventually(t, "the group has an offset", func() bool {
		return kadm.NewClient(cl).CommitAllOffsets(t.Context(), "it's idle", first) == nil
	})
	if f := c.ApplyDoctorFix("group-trouble"); !strings.Contains(f.Evidence, "Retention will delete") {
		t.Errorf("%+v", f)
	}
	c.MustKctl("topic", "trim", "t", "--before-offset", "3", "--yes")
	if f := c.ApplyDoctorFix("group-trouble"); !strings.Contains(f.Evidence, "The group has lost 3 records") {
		t.Errorf("%+v", f)
	}
	if printedText := c.MustKctl("group", "describe", "it's idle"); !strings.Contains(printedText, "2 records left to consume") {
		t.Errorf("the reset has skipped records:\n%s", printedText)
	}

	c.MustKctl("topic", "trim", "t", "--before-offset", "5", "--yes")
	e2ekit.NoError(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())
	c.MustKctl("consume", "t", "-g", "it's idle", "-s", "start", "-n", "1")
	if f := c.ApplyDoctorFix("group-lost-records"); !strings.Contains(f.Evidence, "The group has lost 2 records") {
		t.Errorf("%+v", f)
	}
	if printedText := c.MustKctl("group", "describe", "it's idle"); !strings.Contains(printedText, "no lag") {
		t.Errorf("the dismissal has moved the offset:\n%s", printedText)
	}

	c.MustKctl("topic", "create", "short", "-p", "1")
	e2ekit.NoError(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "short"}).FirstErr())
	var beyond kadm.Offsets // as after the loss of the log
	beyond.AddOffset("short", 0, 150, -1)
	e2ekit.NoError(t, kadm.NewClient(cl).CommitAllOffsets(t.Context(), "ahead", beyond))
	if f := c.ApplyDoctorFix("group-trouble"); !strings.Contains(f.Evidence, "The group will skip") {
		t.Errorf("%+v", f)
	}
	if printedText := c.MustKctl("group", "describe", "ahead"); !strings.Contains(printedText, "1 record left to consume") {
		t.Errorf("the reset has skipped the record:\n%s", printedText)
	}
}

// evictTopic takes a topic's segments out of the page cache.
func evictTopic(t *testing.T, b *proc.Broker, topic string) {
	e2ekit.NoError(t, filepath.WalkDir(b.Data, func(path string, _ fs.DirEntry, _ error) error {
		if !strings.HasSuffix(path, ".log") || !strings.HasPrefix(filepath.Base(filepath.Dir(path)), topic+"-") {
			return nil
		}
		f, err := vfs.OS().OpenFile(path, os.O_RDONLY, 0)
		e2ekit.NoError(t, err)
		defer func() { _ = f.Close() }()
		e2ekit.NoError(t, f.Sync())
		f.DropCache(0)
		if f.Cached(1 << 20) {
			testkit.SkipOrFail(t, "the file system of %s keeps its pages in the cache", b.Data)
		}
		return nil
	}))
}

// followTail writes to the topic live and reads its end, until the test ends.
func followTail(t *testing.T, c *proc.Cluster) {
	cl := e2ekit.PlainClient(t, c, kgo.ConsumeTopics("live"))
	round := func() {
		cl.ProduceSync(t.Context(), &kgo.Record{Topic: "live", Value: []byte("new")})
		cl.PollFetches(t.Context())
	}
	round()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for timeutil.Sleep(t.Context().Done(), 20*time.Millisecond) {
			round()
		}
	})
}

// At one byte a second, the first batch that is replayed uses up the limit for the whole test.
func TestReplayRateLimitIsReportedAndCanBeLifted(t *testing.T) {
	testkit.SlowParallel(t)
	const partitions, perPartition = 3, 48
	c := proc.NewCluster(t, 1, "group.initial.rebalance.delay.ms=0")
	c.Start()
	c.MustKctl("topic", "create", "old", "-p", "3")
	c.MustKctl("topic", "create", "live", "-p", "1")
	b, producer := c.Broker(1), e2ekit.PlainClient(t, c)
	for i := range int32(partitions * perPartition) {
		r := &kgo.Record{Topic: "old", Partition: i % partitions, Value: make([]byte, 512<<10)}
		e2ekit.NoError(t, producer.ProduceSync(t.Context(), r).FirstErr())
	}
	evictTopic(t, b, "old")
	c.MustKctl("config", "set", "broker", "default", "karst.replay.bytes.per.second=1")
	followTail(t, c)

	w, old := dial(t, b.Addr), fetchRequest("old", 0, time.Minute, 1<<20)
	testkit.Eventually(t, "a replay gets a throttle time and no records", func() bool {
		resp := w.roundTrip(old).(*kmsg.FetchResponse)
		return resp.ThrottleMillis > 0 && len(resp.Topics[0].Partitions[0].RecordBatches) == 0
	})
	old.Topics = append(old.Topics, fetchRequest("live", 0, 0, 1<<20).Topics...)
	resp := w.roundTrip(old).(*kmsg.FetchResponse)
	if n := len(resp.Topics[1].Partitions[0].RecordBatches); n == 0 || resp.ThrottleMillis != 0 {
		t.Errorf("beside a replay: %d bytes of new records, and a throttle time of %d ms", n, resp.ThrottleMillis)
	}
	if b.Metric("karst_replay_throttle_seconds_total") == 0 {
		t.Error("the metric has not risen")
	}

	ctx, cancel := context.WithCancel(t.Context())
	consume := exec.CommandContext(ctx, proc.Binary(t), "consume", "old", "-s", "start", "-n", "200", "-b", b.Addr)
	printedText, err := consume.StderrPipe()
	e2ekit.NoError(t, err)
	e2ekit.NoError(t, consume.Start())
	defer func() { cancel(); _ = consume.Wait() }()
	member := e2ekit.PlainClient(t, c, kgo.ConsumeTopics("old"), kgo.ConsumerGroup("g"))
	hints := bufio.NewScanner(printedText)
	if !hints.Scan() || !strings.Contains(hints.Text(), "have not sent yet") {
		t.Fatalf("kctl consume says %q", hints.Text())
	}
	read := 0
	poll := func() {
		//lint:ignore SA1012 franz-go does not wait with a nil context
		read += member.PollFetches(nil).NumRecords()
	}
	testkit.Eventually(t, "the group's sentence names the setting", func() bool {
		poll()
		out, _, _ := c.Kctl("group", "describe", "g")
		return strings.HasPrefix(out, "The group is throttled by karst.replay.bytes.per.second")
	})

	c.ApplyDoctorFix("group-trouble")
	testkit.Eventually(t, "the group has read all", func() bool { poll(); return read == partitions*perPartition })
	if !hints.Scan() || !strings.Contains(hints.Text(), "at the end of 3 partitions") {
		t.Errorf("then kctl consume says %q", hints.Text())
	}
}
