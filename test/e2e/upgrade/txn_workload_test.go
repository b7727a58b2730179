package upgrade

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/workload"
)

const (
	journalTopic      = "journal"
	journalPartitions = 3
	tableTopic        = "table"
	lastKey           = "last" // of the table: every transaction writes it
)

var quickCleaner = []string{"log.cleaner.backoff.ms=50"}

// txnWorkload writes transactions to an append-only topic. Each of them also sets and deletes keys
// in a compacted topic, the table. None may fail.
type txnWorkload struct {
	*workload.TxnProducer
	t *testing.T
}

func newTxnWorkload(t *testing.T, seeds []string) *txnWorkload {
	t.Helper()
	l := e2ekit.NewLoad(t, seeds, 0, kgo.TransactionTimeout(2*time.Minute), kgo.RequestRetries(2500),
		kgo.RetryTimeout(2*time.Minute), kgo.UnknownTopicRetries(-1), kgo.Dialer(dialRetriably))
	admin, replicas := kadm.NewClient(l.Client()), int16(len(seeds))
	defer admin.Close()
	_, journal := admin.CreateTopic(e2ekit.Within(t), journalPartitions, replicas, nil, journalTopic)
	_, table := admin.CreateTopic(e2ekit.Within(t), 1, replicas, map[string]*string{
		"cleanup.policy": new("compact"), "segment.ms": new("100"), "min.cleanable.dirty.ratio": new("0.001"),
	}, tableTopic)
	if err := errors.Join(journal, table); err != nil {
		t.Fatal(err)
	}
	return &txnWorkload{t: t, TxnProducer: &workload.TxnProducer{
		Load: l, Topics: []string{journalTopic}, Partitions: journalPartitions, ExtraRecords: tableRows,
	}}
}

// dialRetriably reports a refused connection as an error that franz-go retries. Otherwise the
// client abandons its coordinator lookup when it picks the same stopped broker twice.
func dialRetriably(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if errors.Is(err, syscall.ECONNREFUSED) {
		err = &net.OpError{Op: "dial", Net: network, Err: fmt.Errorf("%s refuses: %w", addr, net.ErrClosed)}
	}
	return conn, err
}

func tableRows(n int) []*kgo.Record {
	number := fmt.Append(nil, n)
	return []*kgo.Record{
		{Topic: tableTopic, Key: fmt.Append(nil, n%10), Value: number},
		{Topic: tableTopic, Key: fmt.Append(nil, (n+5)%10)},
		{Topic: tableTopic, Key: []byte(lastKey), Value: number},
	}
}

func applyRows(table map[string]string, rows []*kgo.Record) {
	for _, r := range rows {
		table[string(r.Key)] = string(r.Value)
		if r.Value == nil {
			delete(table, string(r.Key))
		}
	}
}

func (l *txnWorkload) transact(more ...*kgo.Record) (committed bool) {
	l.t.Helper()
	committed, err := l.RunOneTxn(more...)
	if err != nil {
		l.t.Fatal(err)
	}
	return committed
}

// awaitRemoval commits a tombstone, and keeps writing until compaction has removed it.
func (l *txnWorkload) awaitRemoval() {
	l.t.Helper()
	key := fmt.Sprint("gone-", l.AcknowledgedCount())
	for !l.transact(&kgo.Record{Topic: tableTopic, Key: []byte(key)}) {
	}
	testkit.Eventually(l.t, "compaction removes a tombstone", func() bool {
		l.transact()
		committed, release := l.Suspend()
		defer release()
		return !slices.ContainsFunc(l.readTable(committed), func(r *kgo.Record) bool { return string(r.Key) == key })
	})
}

// check compares what a read_committed consumer gets with what was committed.
func (l *txnWorkload) check() {
	l.t.Helper()
	committed, release := l.Suspend()
	defer release()
	l.RequireNoErrors()
	workload.CheckHistory(l.t, l.HistoryWithFinalLogs())
	want := map[string]string{}
	for _, n := range committed {
		applyRows(want, tableRows(n))
	}
	// A reader misses a tombstone if compaction overtakes it.
	testkit.Await(l.t, func() error {
		table := map[string]string{}
		applyRows(table, l.readTable(committed))
		return testkit.ErrorUnless(maps.Equal(table, want), "the table is %v, want %v", table, want)
	})
}

// readTable returns the table's records, up to the end of the last commit.
func (l *txnWorkload) readTable(committed []int) (records []*kgo.Record) {
	l.t.Helper()
	cl := l.Client(kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(50*time.Millisecond),
		kgo.ConsumeTopics(tableTopic))
	defer cl.Close()
	last := strconv.Itoa(slices.Max(committed))
	ends := func(r *kgo.Record) bool { return string(r.Key) == lastKey && string(r.Value) == last }
	for ctx := e2ekit.Within(l.t); !slices.ContainsFunc(records, ends); {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			l.t.Fatalf("read the table up to transaction %s, after %d records: %v", last, len(records), err)
		}
		records = append(records, fetches.Records()...)
	}
	return records
}
