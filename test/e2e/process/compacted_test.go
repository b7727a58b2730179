package process

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// The release's cleaner leaves a marker that its own coordinator cannot load.
func TestGroupsLoadFromAnEmptiedMarkerOfTheRelease(t *testing.T) {
	testkit.SlowParallel(t)
	b := proc.New(t, proc.Options{Binary: proc.ReleaseBinary(t, "0.3.0"), Settings: slices.Concat(eagerCleaner,
		[]string{"producer.id.expiration.ms=1000", "log.retention.check.interval.ms=100"})})
	b.Start()
	h := newCompactionHistory(t, b.Addr)
	h.commit("bystander", 1)
	end := h.begin(h.producer("copier", 1), keyInTxn, "in-txn", "g", 2)
	b.Stop()
	b.Start()
	end(kgo.TryCommit)
	testkit.Eventually(t, "the marker is emptied", func() bool {
		h.commit("g", 3)
		return count(batchesOf(t, b.Addr, metadata.OffsetsTopic), emptiedMarker) > 0
	})
	b.Stop()
	b.SetBinary(proc.Binary(t))
	b.Start()
	requireOffsets(t, b.Addr, "t", map[string]int64{"bystander": 1, "g": 3})
}

func TestEveryReaderHandlesLogsCompactedByKarst(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1, eagerCleaner...)
	b := c.Broker(1)
	b.Start()
	h := newCompactionHistory(t, b.Addr)
	restart := func() { b.Stop(); b.Start() }
	h.write(restart)
	h.commit("filler", 0) // a first commit shares its batch with the group's own record, which stays
	restart()
	h.commit("filler", 0) // begins a leader epoch, and stays emptied
	h.compact(4)
	h.fillUntil("share states are emptied", func() bool {
		return count(batchesOf(t, b.Addr, metadata.ShareStateTopic), emptiedData) > 0
	})
	b.Stop()
	readCompacted(t, c, filepath.Join(b.Data, "log"))
}

func TestEveryReaderHandlesLogsCompactedByKafka(t *testing.T) {
	testkit.SlowParallel(t)
	logs := e2ekit.Unpack(t, "testdata/kafka-4.4-compacted.tgz")
	want, err := os.ReadFile("testdata/kafka-4.4-compacted.dump")
	if err != nil {
		t.Fatal(err)
	}
	dump := kctlAt(t, "", "kafka-dump-log", "--print-data-log", "--files", firstSegment(logs))
	if _, got, _ := strings.Cut(dump, "\n"); got != string(want) {
		t.Errorf("kafka-dump-log prints\n%s\nand Kafka's prints\n%s", got, want)
	}
	c := proc.NewCluster(t, 1, "log.dirs="+logs)
	c.Broker(1).SetFlags("--import", "--bootstrap")
	readCompacted(t, c, logs)
}

func firstSegment(logs string) string { return filepath.Join(logs, "t-0", "00000000000000000000.log") }

// readCompacted has each kind of reader in turn read the logs of a compactionHistory. The cluster's
// only broker must be stopped.
func readCompacted(t *testing.T, c *proc.Cluster, logs string) {
	settings := []string{
		"log.cleaner.enable=false", "offsets.retention.minutes=100000000", "group.initial.rebalance.delay.ms=0",
		"log.retention.check.interval.ms=100", "remote.log.manager.task.interval.ms=50", "karst.backup=true",
		"karst.store=file://" + t.TempDir(),
		"offsets.topic.replication.factor=1", "share.coordinator.state.topic.replication.factor=1",
	}
	kctlAt(t, "", "storage", "verify", "--deep", "--strict", logs)
	e2ekit.RequireText(t, kctlAt(t, "", "log", "dump", "--records", firstSegment(logs)), "count=0", "in-batch")
	b := c.Broker(1)
	b.AddSettings(settings...)
	b.Start()
	run := func(name string, reader func(*testing.T, *proc.Broker)) {
		t.Run(name, func(t *testing.T) { reader(t, b) })
	}
	readAsCoordinators(t, b)
	requireEveryBatchKind(t, b)
	run("registry", readAsRegistry)
	run("consumer", readAsConsumer)
	run("group", readAsGroup)
	run("old consumer", readAsOldConsumer)
	run("HTTP", readOverHTTP)
	run("share consumer", readAsShareConsumer)
	run("time lag", measureTimeLags)
	run("largest timestamp", findLargestTimestamp)
	run("mirror", readAsMirror)
	run("restore", readAsRestore)

	// A follower replicates the logs. It then has only their batches to recover its state from.
	second := c.AddBroker(2, settings...)
	second.Start()
	c.MustKctl("partition", "reassign", "--all", "--to", "2", "--yes", "--wait", "--timeout", "60s")
	for _, lose := range []string{"", "*.snapshot", "*index"} {
		if lose != "" {
			second.Kill()
			removeMatches(t, filepath.Join(second.Data, "log", "*", lose))
			second.Start()
		}
		readAsCoordinators(t, second)
		readAsConsumer(t, second)
	}

	// A topic that is no longer compacted can be tiered.
	c.MustKctl("topic", "alter", "t", "-c", "cleanup.policy=delete", "-c", "retention.ms=-1", "-c", "segment.ms=1",
		"-c", "remote.storage.enable=true", "-c", "local.retention.ms=1")
	cl := e2ekit.Client(t, second.Addr, kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1"))
	_, end := e2ekit.Offsets(t, cl, "t")
	testkit.Eventually(t, "the batches have left the disk", func() bool {
		a, err := kctlmsg.DescribeArchive.Call(e2ekit.Within(t), cl.Broker(2), kctlmsg.DescribeArchiveRequest{Topic: "t"})
		return err == nil && len(a.Topics) == 1 && a.Topics[0].LedPartitions == 1 && a.Topics[0].Partitions[0].LocalStart >= end
	})
	readAsConsumer(t, second)
	readOverHTTP(t, second)
}

func removeMatches(t *testing.T, pattern string) {
	t.Helper()
	paths, _ := filepath.Glob(pattern) // it fails only for a wrong pattern
	for _, path := range paths {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}

// kctlAt runs a command that must end, and succeed.
func kctlAt(t *testing.T, addr string, args ...string) string {
	t.Helper()
	var printedText strings.Builder
	cmd := exec.CommandContext(e2ekit.Within(t), proc.Binary(t), args...)
	cmd.Env, cmd.Stderr = append(cmd.Environ(), "KCTL_BOOTSTRAP_SERVER="+addr), &printedText
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("kctl %s: %v\n%s%s", strings.Join(args, " "), err, out, &printedText)
	}
	return string(out)
}

func requireSurvivors(t *testing.T, reader string, values []string) {
	t.Helper()
	values = slices.DeleteFunc(values, func(v string) bool { return v == "" || v == "filler" })
	if !slices.Equal(values, survivors) {
		t.Errorf("%s gets %q, want %q", reader, values, survivors)
	}
}

// requireOffsets also fails if a transaction with offsets seems to be open.
func requireOffsets(t *testing.T, addr, topic string, want map[string]int64) {
	t.Helper()
	admin := kadm.NewClient(e2ekit.Client(t, addr))
	for group, at := range want {
		got, err := groupoffsets.Fetch(kadm.RequireStable(e2ekit.Within(t)), admin, group)
		if o, ok := got.Lookup(topic, 0); err != nil || !ok || o.Err != nil || o.At != at {
			t.Errorf("the group %s has %+v in %s, want %d: %v", group, o, topic, at, err)
		}
	}
}

func requireShareOffset(t *testing.T, addr, topic string) {
	t.Helper()
	cl := e2ekit.Client(t, addr)
	req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{
		GroupID: "share",
		Topics:  []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}},
	}}}
	testkit.Eventually(t, "the share group has its last offset", func() bool {
		resp, err := req.RequestWith(e2ekit.Within(t), cl)
		return err == nil && len(resp.Groups[0].Topics) == 1 && resp.Groups[0].Topics[0].Partitions[0].StartOffset == 2
	})
}

// requireEveryBatchKind checks that the logs contain every kind of batch that the other readers are
// meant to be tested with.
func requireEveryBatchKind(t *testing.T, b *proc.Broker) {
	for _, topic := range []string{"t", "_schemas", metadata.OffsetsTopic} {
		if all := batchesOf(t, b.Addr, topic); count(all, emptiedMarker) < 2 || count(all, emptiedData) == 0 {
			t.Errorf("%s lacks emptied markers or emptied data", topic)
		}
	}
	all, tail := batchesOf(t, b.Addr, "t"), batchesOf(t, b.Addr, "tail")
	for what, there := range map[string]bool{
		"a gap and an emptied marker at the start": all[0].BaseOffset() > 0 && emptiedMarker(all[0]),
		"a batch without its last record":          count(all, shortened) > 0,
		"a delete horizon":                         count(all, hasHorizon) > 0,
		"an emptied batch at the end":              emptiedData(tail[len(tail)-1]),
	} {
		if !there {
			t.Errorf("the logs lack %s", what)
		}
	}
}

func readAsCoordinators(t *testing.T, b *proc.Broker) {
	requireOffsets(t, b.Addr, "t", survivorOffsets)
	requireShareOffset(t, b.Addr, "t")
}

func readAsRegistry(t *testing.T, b *proc.Broker) {
	got := strings.TrimSpace(e2ekit.AwaitRegistry(t, b, http.StatusOK, "GET", "/subjects", ""))
	if want := fmt.Sprintf(`["s%d","s%d","s%d","s%d"]`, keyReplaced, keyInTxn, keyInBatch, keyFiller); got != want {
		t.Errorf("the subjects are %s, want %s", got, want)
	}
}

// readAsConsumer also notices a transaction that seems to be open, which would hide what follows.
func readAsConsumer(t *testing.T, b *proc.Broker) {
	for _, isolation := range []string{"read_committed", "read_uncommitted"} {
		requireSurvivors(t, isolation, strings.Fields(kctlAt(t, b.Addr, "consume", "t", "--isolation", isolation)))
	}
	if got := kctlAt(t, b.Addr, "consume", "tail"); got != "v\n" {
		t.Errorf("tail has %q", got)
	}
}

func readAsGroup(t *testing.T, b *proc.Broker) {
	requireSurvivors(t, "a group", strings.Fields(kctlAt(t, b.Addr, "consume", "t", "-g", "reader", "-s", "start")))
	if got := kctlAt(t, b.Addr, "consume", "tail", "-g", "reader", "-s", "start"); got != "v\n" {
		t.Errorf("tail has %q", got)
	}
	_, end := e2ekit.Offsets(t, e2ekit.Client(t, b.Addr), "tail")
	requireOffsets(t, b.Addr, "tail", map[string]int64{"reader": end})
}

// readAsOldConsumer learns the next offset only from records. Each size limit ends the fetches at
// different batches.
func readAsOldConsumer(t *testing.T, b *proc.Broker) {
	w := dial(t, b.Addr)
	for _, old := range []struct{ version, maxBytes int }{{3, 1}, {3, 130}, {2, 200}, {0, 200}, {3, 1 << 20}} {
		var values []string
		for next := int64(0); ; {
			req := fetchRequest("t", next, 0, int32(old.maxBytes))
			req.Version = int16(old.version)
			got, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: next},
				&w.roundTrip(req).(*kmsg.FetchResponse).Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
			if got.Err != nil {
				t.Fatal(got.Err)
			} else if len(got.Records) == 0 {
				break
			}
			for _, r := range got.Records {
				values, next = append(values, string(r.Value)), r.Offset+1
			}
		}
		requireSurvivors(t, fmt.Sprintf("%+v", old), values)
	}
}

func readOverHTTP(t *testing.T, b *proc.Broker) {
	get := func(path string, into any) {
		t.Helper()
		resp, err := http.Get("http://" + b.HTTP + path)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // a partial body is invalid JSON
		if err := json.Unmarshal(body, into); err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("%s: %s, %v: %s", path, resp.Status, err, body)
		}
	}
	pages := func(topic string) (values []string) {
		cursor := ""
		testkit.Eventually(t, "the last page of "+topic+" comes", func() bool {
			var page struct {
				Records []struct{ Value string }
				Cursor  string
				More    bool
			}
			get("/v1/topics/"+topic+"/records?max=1&cursor="+cursor, &page)
			for _, r := range page.Records {
				values = append(values, r.Value)
			}
			cursor = page.Cursor
			return !page.More
		})
		return values
	}
	requireSurvivors(t, "the HTTP API", pages("t"))
	console := func(topic, from string) (values []string) {
		var page struct{ Messages []struct{ Value string } }
		get("/topic/messages?format=json&name="+topic+"&from="+from, &page)
		for _, m := range page.Messages {
			values = append(values, m.Value)
		}
		return values
	}
	newest := console("t", "newest")
	slices.Reverse(newest)
	requireSurvivors(t, "the console, backward,", newest)
	requireSurvivors(t, "the console", console("t", "oldest"))
	for _, got := range [][]string{pages("tail"), console("tail", "newest"), console("tail", "oldest")} {
		if !slices.Equal(got, []string{"v"}) {
			t.Errorf("tail has %q", got)
		}
	}
}

func readAsShareConsumer(t *testing.T, b *proc.Broker) {
	(&compactionHistory{t: t, cl: e2ekit.Client(t, b.Addr)}).setShareOffset("workers", 0)
	cl := e2ekit.Client(t, b.Addr, kgo.ShareGroup("workers"), kgo.ConsumeTopics("t"), kgo.FetchMaxWait(100*time.Millisecond))
	var values []string
	for ctx := e2ekit.Within(t); !slices.Contains(values, "last") && ctx.Err() == nil; {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	requireSurvivors(t, "a share consumer", values)
}

// nextTimestamp returns the time of the first committed record from an offset on, or a time in the
// future if there is none.
func nextTimestamp(t *testing.T, addr, topic string, from int64) time.Time {
	cl := e2ekit.Client(t, addr)
	defer cl.Close()
	logs, err := logread.PartitionLeaders(e2ekit.Within(t), ops.Client{Kafka: cl, Timeout: time.Minute}, topic)
	if err != nil {
		t.Fatal(err)
	}
	reader := logread.Reader{Send: logread.TransportWithRetries(cl), Committed: true, MaxBytes: 1 << 20}
	for {
		f, err := reader.Fetch(e2ekit.Within(t), logs[0], from)
		if err != nil {
			t.Fatal(err)
		}
		first, next := reader.FirstRecord(f, from)
		if first != nil {
			return first.Timestamp
		} else if next == from {
			return time.Now().Add(time.Hour)
		}
		from = next
	}
}

// measureTimeLags puts a group at each batch whose base timestamp is not that of its first record.
// Its time lag is the age of the record that franz-go gets from there, or 0 if that gets none.
func measureTimeLags(t *testing.T, b *proc.Broker) {
	admin, written := kadm.NewClient(e2ekit.Client(t, b.Addr)), map[string]time.Time{}
	for _, topic := range []string{"t", "tail"} {
		for _, at := range batchesOf(t, b.Addr, topic) {
			if at.RecordCount() > 0 && !hasHorizon(at) {
				continue
			}
			group := fmt.Sprint("at-", topic, "-", at.BaseOffset())
			var offset kadm.Offsets
			offset.AddOffset(topic, 0, at.BaseOffset(), -1)
			if err := admin.CommitAllOffsets(e2ekit.Within(t), group, offset); err != nil {
				t.Fatal(err)
			}
			written[group] = nextTimestamp(t, b.Addr, topic, at.BaseOffset())
		}
	}
	describe := append([]string{"group", "describe", "-o", "jsonl"}, slices.Collect(maps.Keys(written))...)
	for line := range strings.Lines(kctlAt(t, b.Addr, describe...)) {
		var g struct {
			Group string
			Lag   *float64 `json:"time_lag_seconds"`
		}
		err := json.Unmarshal([]byte(line), &g)
		want := max(0, time.Since(written[g.Group]).Seconds())
		if err != nil || g.Lag == nil || *g.Lag > want+1 || *g.Lag < want-600 {
			t.Errorf("want a time lag of %.0f s (%v): %s", want, err, line)
		}
		delete(written, g.Group)
	}
	if len(written) > 0 {
		t.Errorf("not described: %v", written)
	}
}

// findLargestTimestamp looks up the largest timestamp in a log in which an emptied batch has it.
func findLargestTimestamp(t *testing.T, b *proc.Broker) {
	found, err := kadm.NewClient(e2ekit.Client(t, b.Addr)).ListMaxTimestampOffsets(e2ekit.Within(t), "tail")
	want := batchesOf(t, b.Addr, "tail")[0].MaxTimestamp()
	if o, _ := found.Lookup("tail", 0); err != nil || o.Offset != 0 || o.Timestamp != want {
		t.Errorf("found %+v, want offset 0 at %d: %v", o, want, err)
	}
}

func readAsMirror(t *testing.T, b *proc.Broker) {
	local := e2ekit.ClusterDriver{T: t, Cluster: proc.NewCluster(t, 1, "offsets.topic.num.partitions=1",
		"log.cleaner.enable=false", "mirror.metadata.refresh.interval.ms=2000")}
	local.AwaitAllUp()
	local.Mirror(0, "create", "m", "--from", b.Addr, "--topics", "t,tail", "--groups", "g,in-txn,bystander")
	local.AwaitMirrorEqual("m")
	local.Mirror(0, "cutover", "m", "--timeout", "60s")
	requireEqualBatches(t, batchesOf(t, local.Broker(1).Addr, "t"), batchesOf(t, b.Addr, "t"))
	readAsConsumer(t, local.Broker(1))
	requireOffsets(t, local.Broker(1).Addr, "t", survivorOffsets)
}

func readAsRestore(t *testing.T, b *proc.Broker) {
	kctlAt(t, b.Addr, "backup", "create", "--timeout", "60s")
	kctlAt(t, b.Addr, "backup", "verify", "--deep")
	for _, topic := range []string{"t", "tail"} {
		kctlAt(t, b.Addr, "backup", "restore", "--topic", topic, "--as", topic+"-restored", "--yes")
		requireEqualBatches(t, batchesOf(t, b.Addr, topic+"-restored"), batchesOf(t, b.Addr, topic))
	}
	requireSurvivors(t, "a consumer of the restored topic",
		strings.Fields(kctlAt(t, b.Addr, "consume", "t-restored", "--isolation", "read_committed")))
	requireOffsets(t, b.Addr, "t-restored", survivorOffsets)
	requireShareOffset(t, b.Addr, "t-restored")
}

// requireEqualBatches allows the extra markers that are written when a mirror or a restore ends.
func requireEqualBatches(t *testing.T, copied, original []batch.Batch) {
	t.Helper()
	same := func(a, b batch.Batch) bool { return a.BaseOffset() == b.BaseOffset() && a.CRC() == b.CRC() }
	if !slices.EqualFunc(copied[:min(len(copied), len(original))], original, same) {
		t.Errorf("the %d batches of the copy do not begin with the %d of the original", len(copied), len(original))
	}
}
