package sqlsink

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

var noRebalanceDelay = karsttest.Setting("group.initial.rebalance.delay.ms", "0")

// start runs a sink with quick heartbeats until stop, which returns the result of Run.
func start(t *testing.T, b *karsttest.Broker, o Options) (stop func() error) {
	t.Helper()
	o.Bootstrap, o.Topics, o.Group = b.Bootstrap(), []string{"in"}, "sink"
	o.Extra = append(o.Extra, kgo.HeartbeatInterval(50*time.Millisecond), kgo.FetchMaxWait(50*time.Millisecond))
	s, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	stop = sync.OnceValue(func() error { cancel(); return <-done })
	t.Cleanup(func() { _ = stop() })
	return stop
}

// reaches waits until the database has n results, or until the timeout.
func (f *fakeDB) reaches(n int, within time.Duration) bool {
	for end := time.Now().Add(within); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		f.tx.Lock()
		have := len(f.results)
		f.tx.Unlock()
		if have >= n {
			return true
		}
	}
	return false
}

// pauser stops a sink once, between a poll and the storing of its records.
type pauser struct {
	once           sync.Once
	paused, resume chan struct{}
}

func (p *pauser) OnFetchRecordUnbuffered(_ *Record, polled bool) {
	if polled {
		p.pause()
	}
}

func (p *pauser) pause() { p.once.Do(func() { close(p.paused); <-p.resume }) }

// A second process joins and leaves the group while the first one holds polled records, as in a
// rolling restart.
func TestRevokedAndReassignedPartitionIsStoredOnce(t *testing.T) {
	const n = 40
	b := karsttest.Start(t, noRebalanceDelay, karsttest.Topic("in", 4))
	fill(t, b, n)
	f, db := newFakeDB()
	defer func() { _ = db.Close() }()
	p := &pauser{paused: make(chan struct{}), resume: make(chan struct{})}
	first := start(t, b, Options{DB: db, Handle: insert, Extra: []kgo.Opt{kgo.WithHooks(p)}})
	<-p.paused
	second := start(t, b, Options{DB: db, Handle: insert})
	if f.reaches(1, 2*time.Second) {
		t.Error("a partition moved while its polled records waited")
	}
	close(p.resume)
	if err := second(); err != nil {
		t.Fatal(err)
	}
	fill(t, b, n)
	f.reaches(2*n, time.Minute)
	if err := first(); err != nil {
		t.Fatal(err)
	}
	slices.Sort(f.results)
	for i := 0; i < len(f.results) || i < 2*n; i += 2 {
		if len(f.results) != 2*n || f.results[i] != f.results[i+1] {
			t.Fatalf("want each of %d values twice: %v", n, f.results)
		}
	}
}

// The second process has a database of its own, because the first one's transaction locks the fake.
func TestNoPartitionIsRevokedWhileRecordsAreStored(t *testing.T) {
	testkit.Slow(t)
	b := karsttest.Start(t, noRebalanceDelay, karsttest.Topic("in", 4))
	fill(t, b, 40)
	_, db := newFakeDB()
	defer func() { _ = db.Close() }()
	other, otherDB := newFakeDB()
	defer func() { _ = otherDB.Close() }()
	p := &pauser{paused: make(chan struct{}), resume: make(chan struct{})}
	defer close(p.resume)
	start(t, b, Options{DB: db, Handle: func(ctx context.Context, tx *sql.Tx, records []*Record) error {
		p.pause()
		return insert(ctx, tx, records)
	}})
	<-p.paused
	start(t, b, Options{DB: otherDB, Handle: insert})
	if other.reaches(1, 2*time.Second) {
		t.Error("a partition moved before its polled records were stored")
	}
}

func TestSinkContinuesAfterRemovalFromTheGroup(t *testing.T) {
	b := karsttest.Start(t, noRebalanceDelay, karsttest.Topic("in", 1))
	fill(t, b, 5)
	f, db := newFakeDB()
	defer func() { _ = db.Close() }()
	reported := make(chan error, 100)
	stop := start(t, b, Options{
		DB: db, Handle: insert, Extra: []kgo.Opt{kgo.InstanceID("m")}, Report: func(err error) { reported <- err },
	})
	f.reaches(5, time.Minute)
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Bootstrap()...))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if _, err := kadm.NewClient(cl).LeaveGroup(t.Context(), kadm.LeaveGroup("sink").InstanceIDs("m")); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-reported:
		t.Log("reported:", err)
	case <-time.After(20 * time.Second):
		t.Fatal("no report:", stop())
	}
	fill(t, b, 5)
	f.reaches(10, time.Minute)
	if err := stop(); err != nil || len(f.results) != 10 {
		t.Errorf("%d of 10 results: %v", len(f.results), err)
	}
}

func TestRunFailsOnStoredGenerationsOfADeletedGroup(t *testing.T) {
	b := karsttest.Start(t, noRebalanceDelay, karsttest.Topic("in", 1))
	f, db := newFakeDB()
	defer func() { _ = db.Close() }()
	f.offsets["sink/in/0"] = [2]int64{0, 1_000_000}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s := newSink(t, b, db, func(context.Context, *sql.Tx, []*Record) error { return nil })
	if err := s.Run(ctx); !errors.Is(err, errFenced) {
		t.Errorf("Run returned %v", err)
	}
}

func TestRecordsBelowTheStoredOffset(t *testing.T) {
	for _, c := range []struct {
		name string
		from progress
		want []int64 // nil: an error is expected
	}{
		{"nothing stored", progress{next: -1, epoch: -1}, []int64{0, 1, 2}},
		{"read again", progress{next: 2, epoch: 4}, []int64{2}},
		{"replaced by a later leader", progress{next: 9, epoch: 3}, []int64{1, 2}},
		{"a new topic of the same name", progress{next: 9, epoch: -1, uncommitted: true}, []int64{0, 1, 2}},
		{"not known", progress{next: 9, epoch: -1}, nil},
	} {
		kept, err := c.from.withoutStored([]*Record{
			{LeaderEpoch: 3},
			{Offset: 1, LeaderEpoch: 4},
			{Offset: 2, LeaderEpoch: 4},
		})
		var got []int64
		for _, r := range kept {
			got = append(got, r.Offset)
		}
		if !slices.Equal(got, c.want) || (err != nil) != (c.want == nil) {
			t.Errorf("%s: %v, %v", c.name, got, err)
		}
	}
}
