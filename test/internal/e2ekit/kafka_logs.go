package e2ekit

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// KafkaLogsArchive is a log directory that Apache Kafka 4.4 wrote and closed, for Unpack. The path
// is relative to a package under test/e2e.
const KafkaLogsArchive = "../../../storage/testdata/kafka-4.4-logdir.tgz"

// RequireImportedRecords checks that a broker serves the records of KafkaLogsArchive. More records
// may follow them.
func RequireImportedRecords(t *testing.T, addr string) {
	t.Helper()
	for topic, want := range map[string][2]int{
		"plain": {0, 3000}, "lz4": {0, 200}, "zstd": {0, 200}, "gzip": {0, 200}, "snappy": {0, 200}, "stamped": {0, 50}, "trimmed": {60, 100},
	} {
		records := Read(t, addr, topic)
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
	for _, r := range Read(t, addr, "compacted") {
		keys[string(r.Key)] = true
	}
	if len(keys) == 0 {
		t.Error("nothing in the compacted topic")
	}
	RequireImportedTransactions(t, addr)
}

// RequireImportedTransactions checks that a broker serves the six transactions of KafkaLogsArchive.
// Each has five records, and the second and the fifth were aborted.
func RequireImportedTransactions(t *testing.T, addr string) {
	t.Helper()
	cl := Client(t, addr, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"txn": {0: kgo.NewOffset().AtStart()}}))
	defer cl.Close()
	got := ValuesUpTo(t, cl, 36)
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
	for _, r := range Read(t, addr, "txn", kgo.KeepControlRecords()) {
		if !r.Attrs.IsControl() {
			all++
		}
	}
	if all != 30 {
		t.Errorf("read uncommitted: %d records, want 30", all)
	}
}

// RequireNewProducerID checks that a broker assigns no producer id that Kafka may have used before
// an import.
func RequireNewProducerID(t *testing.T, addr string) {
	t.Helper()
	if id, _, err := Client(t, addr).ProducerID(Within(t)); err != nil || id < 1e9 {
		t.Errorf("producer id %d may be one of Kafka's: %v", id, err)
	}
}

// ValuesUpTo reads what cl consumes up to offset end, and leaves markers out.
func ValuesUpTo(t *testing.T, cl *kgo.Client, end int64) (values []string) {
	t.Helper()
	for next := int64(0); next < end; {
		fetches := cl.PollFetches(Within(t))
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
