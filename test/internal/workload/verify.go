package workload

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/check"
)

// PartitionLogs are the contents of partitions, as read by a read_committed consumer.
type PartitionLogs map[check.Partition][]check.LogEntry

// Add appends records. A corrupt record fails the test.
func (logs PartitionLogs) Add(t testing.TB, records ...*kgo.Record) {
	for _, r := range records {
		p := check.Partition{Topic: r.Topic, Index: r.Partition}
		value, err := check.DecodePayload(r.Value)
		if err != nil {
			t.Fatalf("%s at %d: %v", p, r.Offset, err)
		}
		logs[p] = append(logs[p], check.LogEntry{Offset: r.Offset, Value: value, Epoch: r.LeaderEpoch})
	}
}

// ReadTopics reads topics to their ends with a new client, which waits until no transaction is
// open.
func (l *Load) ReadTopics(topics ...string) PartitionLogs {
	l.T.Helper()
	cl := l.Client(kgo.ConsumeTopics(topics...), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(), kgo.FetchMaxWait(100*time.Millisecond))
	defer cl.Close()
	logs, next := PartitionLogs{}, map[check.Partition]int64{}
	for ends := l.ends(cl, topics); !reached(next, ends); {
		records, err := l.poll(cl)
		if err != nil {
			l.T.Fatalf("a read_committed consumer is stuck at %v of %v: %v", next, ends, err)
		}
		for _, r := range records {
			next[check.Partition{Topic: r.Topic, Index: r.Partition}] = r.Offset + 1
			if !r.Attrs.IsControl() {
				logs.Add(l.T, r)
			}
		}
		if reached(next, ends) { // a request without a response may have arrived meanwhile
			ends = l.ends(cl, topics)
		}
	}
	return logs
}

// poll waits up to a minute for records. It retries only after network timeouts, which some tests
// keep very short.
func (l *Load) poll(cl *kgo.Client) ([]*kgo.Record, error) {
	ctx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
	defer cancel()
	for ctx.Err() == nil {
		fetches := cl.PollFetches(ctx)
		if late, ok := errors.AsType[net.Error](fetches.Err()); !ok || !late.Timeout() {
			return fetches.Records(), fetches.Err()
		}
		if fetches.NumRecords() > 0 {
			return fetches.Records(), nil
		}
	}
	return nil, ctx.Err()
}

func (l *Load) ends(cl *kgo.Client, topics []string) map[check.Partition]int64 {
	l.T.Helper()
	var listed kadm.ListedOffsets
	testkit.Await(l.T, func() (err error) {
		ctx, cancel := context.WithTimeout(l.T.Context(), 10*time.Second)
		defer cancel()
		listed, err = kadm.NewClient(cl).ListEndOffsets(ctx, topics...)
		return cmp.Or(err, listed.Error(), testkit.ErrorUnless(len(listed) == len(topics), "not all of %v have ends", topics))
	})
	ends := map[check.Partition]int64{}
	listed.Each(func(o kadm.ListedOffset) { ends[check.Partition{Topic: o.Topic, Index: o.Partition}] = o.Offset })
	return ends
}

func reached(next, ends map[check.Partition]int64) bool {
	for p, end := range ends {
		if next[p] < end {
			return false
		}
	}
	return true
}

// History returns everything that was recorded so far, without the final logs.
func (l *Load) History() check.History {
	h, _ := l.Recorder.History() // only a recorder with a file can fail
	h.End = l.Now()
	return h
}

// HistoryWithFinalLogs returns the history with the logs of all topics that were written to.
func (l *Load) HistoryWithFinalLogs() check.History {
	l.T.Helper()
	h, topics := l.History(), map[string]bool{}
	for _, w := range h.Writes {
		topics[w.Partition.Topic] = true
	}
	h.Final = l.ReadTopics(slices.Collect(maps.Keys(topics))...)
	return h
}

// Verify stops the load, reads the topics back with the given brokers as the only bootstrap
// servers, and checks the history.
func (l *Load) Verify(seeds ...string) {
	l.T.Helper()
	l.Stop()
	l.Seeds = seeds
	CheckHistory(l.T, l.HistoryWithFinalLogs())
}

// CheckHistory fails the test if check.All finds an anomaly, or if no write was acknowledged.
func CheckHistory(t testing.TB, h check.History) {
	t.Helper()
	ReportAnomalies(t, check.All(h))
	if !slices.ContainsFunc(h.Writes, func(w check.Write) bool { return w.Outcome == check.OutcomeOK }) {
		t.Error("nothing was acknowledged: the load did not run")
	}
	t.Logf("%d records, %d transactions and %d reads are judged", len(h.Writes), len(h.Txns), len(h.Reads))
}

// ReportAnomalies fails the test with the first 20 anomalies.
func ReportAnomalies(t testing.TB, found []check.Anomaly) {
	t.Helper()
	for i, a := range found[:min(len(found), 20)] {
		t.Errorf("anomaly %d of %d: %s", i+1, len(found), a)
	}
}
