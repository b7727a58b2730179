package process

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
)

const (
	journalTopic      = "journal"
	journalPartitions = 3
	tableTopic        = "table"
	lastKey           = "last" // of the table: every transaction writes it
)

var quickCleaner = []string{"log.cleaner.backoff.ms=50"}

// ledger is a transactional producer that knows what its readers must see. Each transaction writes
// its number to all partitions of a journal, and sets or deletes keys of a compacted table. Every
// third one is aborted.
type ledger struct {
	t     *testing.T
	seeds []string
	cl    *kgo.Client
	stop  func() // ends run

	mu struct {
		sync.Mutex // held for a whole transaction
		begun      int
		committed  []string
		table      map[string]string
		err        error // the first; nothing is written afterwards
	}
}

func newLedger(t *testing.T, seeds []string) *ledger {
	t.Helper()
	l := &ledger{t: t, seeds: seeds}
	l.mu.table = map[string]string{}
	l.cl = l.client(kgo.TransactionalID("ledger"), kgo.TransactionTimeout(2*time.Minute), kgo.ProducerLinger(0),
		kgo.RequestRetries(1000), kgo.RetryTimeout(2*time.Minute), kgo.UnknownTopicRetries(-1),
		kgo.Dialer(dialRetriably))
	admin, replicas := kadm.NewClient(l.cl), int16(len(seeds))
	_, journal := admin.CreateTopic(within(t), journalPartitions, replicas, nil, journalTopic)
	_, table := admin.CreateTopic(within(t), 1, replicas, map[string]*string{
		"cleanup.policy": new("compact"), "segment.ms": new("100"), "min.cleanable.dirty.ratio": new("0.001"),
	}, tableTopic)
	if err := errors.Join(journal, table); err != nil {
		t.Fatal(err)
	}
	return l
}

// dialRetriably reports a refused connection as an error that franz-go retries. Otherwise the
// client gives up a search for its coordinator when it draws the same stopped broker twice.
func dialRetriably(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if errors.Is(err, syscall.ECONNREFUSED) {
		err = &net.OpError{Op: "dial", Net: network, Err: fmt.Errorf("%s refuses: %w", addr, net.ErrClosed)}
	}
	return conn, err
}

func (l *ledger) client(opts ...kgo.Opt) *kgo.Client {
	return client(l.t, l.seeds[0], append(opts, kgo.SeedBrokers(l.seeds...), kgo.MetadataMinAge(20*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }))...)
}

// run writes transactions in the background.
func (l *ledger) run() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for pace := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-pace {
			l.transact()
		}
	})
	l.stop = func() { cancel(); running.Wait() }
	l.t.Cleanup(l.stop)
}

// transact writes one transaction, with some more records.
func (l *ledger) transact(more ...*kgo.Record) (committed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.err != nil {
		return false
	}
	l.mu.begun++
	n, commit := l.mu.begun, l.mu.begun%3 != 0
	number := []byte(strconv.Itoa(n))
	rows := append(more,
		&kgo.Record{Topic: tableTopic, Key: fmt.Append(nil, n%10), Value: number},
		&kgo.Record{Topic: tableTopic, Key: fmt.Append(nil, (n+5)%10)},
		&kgo.Record{Topic: tableTopic, Key: []byte(lastKey), Value: number})
	records := slices.Clone(rows)
	for p := range int32(journalPartitions) {
		records = append(records, &kgo.Record{Topic: journalTopic, Partition: p, Value: number})
	}
	if err := l.write(records, commit); err != nil {
		l.mu.err = fmt.Errorf("transaction %d: %w", n, err)
		return false
	}
	if commit {
		l.mu.committed = append(l.mu.committed, string(number))
		for _, r := range rows {
			applyRow(l.mu.table, r)
		}
	}
	return commit
}

func (l *ledger) write(records []*kgo.Record, commit bool) error {
	ctx, cancel := context.WithTimeout(l.t.Context(), 2*time.Minute)
	defer cancel()
	if err := l.cl.BeginTransaction(); err != nil {
		return err
	}
	if err := l.cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	return l.cl.EndTransaction(ctx, kgo.TransactionEndTry(commit))
}

func applyRow(table map[string]string, r *kgo.Record) {
	table[string(r.Key)] = string(r.Value)
	if r.Value == nil {
		delete(table, string(r.Key))
	}
}

// commits returns the number of committed transactions. It fails the test if one has failed.
func (l *ledger) commits() int {
	l.t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.err != nil {
		l.t.Fatal(l.mu.err)
	}
	return len(l.mu.committed)
}

// progress waits for n more commits.
func (l *ledger) progress(n int) {
	l.t.Helper()
	want := l.commits() + n
	testkit.Eventually(l.t, "transactions are committed", func() bool { return l.commits() >= want })
}

// awaitRemoval commits a tombstone, and goes on writing until compaction has removed it.
func (l *ledger) awaitRemoval() {
	l.t.Helper()
	key := fmt.Sprint("gone-", l.commits())
	for !l.transact(&kgo.Record{Topic: tableTopic, Key: []byte(key)}) {
		l.commits()
	}
	testkit.Eventually(l.t, "compaction removes a tombstone", func() bool {
		l.transact()
		l.commits()
		l.mu.Lock()
		defer l.mu.Unlock()
		return !slices.ContainsFunc(l.readLocked(tableTopic, 0), func(r *kgo.Record) bool { return string(r.Key) == key })
	})
}

// check compares what a read_committed consumer gets with what was committed.
func (l *ledger) check() {
	l.t.Helper()
	l.commits()
	l.mu.Lock()
	defer l.mu.Unlock()
	for p := range int32(journalPartitions) {
		var got []string
		for _, r := range l.readLocked(journalTopic, p) {
			got = append(got, string(r.Value))
		}
		if !slices.Equal(got, l.mu.committed) {
			l.t.Fatalf("partition %d of the journal has %v, want %v", p, got, l.mu.committed)
		}
	}
	// A reader misses a tombstone if compaction overtakes it.
	testkit.Eventually(l.t, fmt.Sprint("the table is ", l.mu.table), func() bool {
		table := map[string]string{}
		for _, r := range l.readLocked(tableTopic, 0) {
			applyRow(table, r)
		}
		return maps.Equal(table, l.mu.table)
	})
}

// readLocked returns a partition's committed records, up to the end of the last commit.
func (l *ledger) readLocked(topic string, partition int32) (records []*kgo.Record) {
	l.t.Helper()
	cl := l.client(kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(50*time.Millisecond),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}))
	defer cl.Close()
	last := l.mu.committed[len(l.mu.committed)-1]
	ends := func(r *kgo.Record) bool { return string(r.Value) == last && (r.Key == nil || string(r.Key) == lastKey) }
	for ctx := within(l.t); !slices.ContainsFunc(records, ends); {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			l.t.Fatalf("read %s-%d up to transaction %s, after %d records: %v", topic, partition, last, len(records), err)
		}
		records = append(records, fetches.Records()...)
	}
	return records
}
