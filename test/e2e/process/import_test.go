package process

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

const kafkaLogs = "../../../storage/testdata/kafka-4.4-logdir.tgz"

// A log directory that Apache Kafka 4.4 wrote and closed is served in full, once the operator has
// allowed the import.
func TestImportServesWhatKafkaWrote(t *testing.T) {
	testkit.SlowParallel(t)
	logs := e2ekit.Unpack(t, kafkaLogs)
	before := tree(t, logs)
	b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + logs}})
	e2ekit.RequireText(t, b.ExpectStartFailure(), logs, "--import", "plain")
	requireSame(t, "by a refused start", before, tree(t, logs))
	if m, _ := os.ReadFile(filepath.Join(logs, ".kafka_cleanshutdown")); len(m) == 0 {
		t.Error("a refused start has removed Kafka's marker of a clean stop")
	}

	b = proc.New(t, proc.Options{Data: b.Data, Settings: []string{"log.dirs=" + logs, "log.retention.ms=-1"}, Flags: []string{"--import"}})
	b.Start()
	requireImported(t, b.Addr)
	e2ekit.RequireText(t, b.Log(), "MkU3OEVBNTcwNTJENDM2Qg") // Kafka's cluster id

	// From here on it is an ordinary log: it accepts records and survives a kill, with or without
	// the flag.
	cl := e2ekit.Client(t, b.Addr)
	for i, topic := range []string{"plain", "zstd", "trimmed"} {
		_, end := e2ekit.Offsets(t, cl, topic)
		e2ekit.Produce(t, cl, topic, 0, 10, 30)
		if _, now := e2ekit.Offsets(t, cl, topic); now != end+10 {
			t.Errorf("%s ends at %d after 10 records behind %d", topic, now, end)
		}
		if i == 1 {
			b.Kill()
			b.Start()
		}
	}
	b.Stop()
	b = proc.New(t, proc.Options{Data: b.Data, Settings: []string{"log.dirs=" + logs, "log.retention.ms=-1"}})
	b.Start()
	requireImported(t, b.Addr)
}

// Each run is killed a little later than the previous one, until one serves clients.
func TestImportResumesAfterKills(t *testing.T) {
	testkit.SlowParallel(t)
	b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + e2ekit.Unpack(t, kafkaLogs)}, Flags: []string{"--import"}})
	for runTime := 10 * time.Millisecond; ; runTime += runTime / 4 {
		b.StartWithoutWaiting()
		select {
		case <-b.Exited():
			t.Fatal(b.Log())
		case <-time.After(runTime):
		}
		if b.ReportedReady() {
			break
		}
		b.Kill()
	}
	requireImported(t, b.Addr)
	requireNewProducerID(t, b.Addr)
}

func requireNewProducerID(t *testing.T, addr string) {
	t.Helper()
	if id, _, err := e2ekit.Client(t, addr).ProducerID(e2ekit.Within(t)); err != nil || id < 1e9 {
		t.Errorf("producer id %d may be one of Kafka's: %v", id, err)
	}
}

func TestEveryImportMethodRejectsMissingPartitionsAlike(t *testing.T) {
	testkit.SlowParallel(t)
	logs := e2ekit.Unpack(t, kafkaLogs)
	if err := os.RemoveAll(filepath.Join(logs, "plain-0")); err != nil {
		t.Fatal(err)
	}
	const loss = "plain has 1 partition, but the following are not on this broker: 0"
	data := filepath.Join(t.TempDir(), "data")
	kctl := func(args ...string) (string, error) {
		out, err := exec.Command(proc.Binary(t), append(args, "--data", data)...).CombinedOutput()
		return string(out), err
	}
	for _, args := range [][]string{
		{"storage", "import", logs}, {"storage", "import", "--dry-run", logs}, {"serve", "--import", "--dry-run", "--set", "log.dirs=" + logs},
	} {
		if out, err := kctl(args...); err == nil || !strings.Contains(out, loss) {
			t.Errorf("%v: %v: %s", args, err, out)
		}
	}
	e2ekit.RequireText(t,
		proc.New(t, proc.Options{Settings: []string{"log.dirs=" + logs}, Flags: []string{"--import"}}).ExpectStartFailure(),
		loss)
	if out, err := kctl("storage", "import", "--accept-loss", logs); err != nil || !strings.Contains(out, "--import --accept-loss") {
		t.Fatalf("%v: %s", err, out)
	}
	b := proc.New(t, proc.Options{Data: data, Flags: []string{"--import", "--accept-loss"}})
	b.Start()
	e2ekit.RequireText(t, b.Log(), "accepted loss: "+loss)
	requireTransactions(t, b.Addr)
}

// requireImported checks what the directory is known to hold; more may follow it.
func requireImported(t *testing.T, addr string) {
	t.Helper()
	for topic, want := range map[string][2]int{
		"plain": {0, 3000}, "lz4": {0, 200}, "zstd": {0, 200}, "gzip": {0, 200}, "snappy": {0, 200}, "stamped": {0, 50}, "trimmed": {60, 100},
	} {
		records := e2ekit.Read(t, addr, topic)
		start, end := want[0], want[1]
		if len(records) < end-start {
			t.Errorf("%s: %d records, want %d", topic, len(records), end-start)
			continue
		}
		for i, r := range records[:end-start] {
			n := start + i
			if r.Offset != int64(n) || string(r.Key) != fmt.Sprintf("key-%d", n) || !strings.HasPrefix(string(r.Value), fmt.Sprintf("value %d of topic %s ", n, topic)) {
				t.Fatalf("%s at %d: key %q, value %.40q", topic, r.Offset, r.Key, r.Value)
			}
			if stamped := r.Attrs.TimestampType() == 1; stamped != (topic == "stamped") {
				t.Fatalf("%s at %d: log append time is %v", topic, r.Offset, stamped)
			}
		}
	}
	keys := map[string]bool{}
	for _, r := range e2ekit.Read(t, addr, "compacted") {
		keys[string(r.Key)] = true
	}
	if len(keys) == 0 {
		t.Error("nothing in the compacted topic")
	}
	requireTransactions(t, addr)
}

// requireTransactions expects six transactions of five records, of which the second and the fifth
// were aborted.
func requireTransactions(t *testing.T, addr string) {
	t.Helper()
	cl := e2ekit.Client(t, addr, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"txn": {0: kgo.NewOffset().AtStart()}}))
	defer cl.Close()
	got := valuesUpTo(t, cl, 36)
	var want []string
	for txn := range 6 {
		for record := range 5 {
			if txn%3 != 1 {
				want = append(want, fmt.Sprintf("txn %d record %d", txn, record))
			}
		}
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("read committed: %q, want %q", got, want)
	}
	all := 0
	for _, r := range e2ekit.Read(t, addr, "txn", kgo.KeepControlRecords()) {
		if !r.Attrs.IsControl() {
			all++
		}
	}
	if all != 30 {
		t.Errorf("read uncommitted: %d records, want 30", all)
	}
}

// valuesUpTo reads what cl consumes up to offset end, and leaves markers out.
func valuesUpTo(t *testing.T, cl *kgo.Client, end int64) (values []string) {
	t.Helper()
	for next := int64(0); next < end; {
		fetches := cl.PollFetches(e2ekit.Within(t))
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			next = r.Offset + 1
			if !r.Attrs.IsControl() {
				values = append(values, string(r.Value))
			}
		})
	}
	return values
}
