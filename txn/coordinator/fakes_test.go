package coordinator

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/txn"
)

// fakeMetadataLog is a metadata log that several coordinators share. Each accesses it through a
// fakeBroker.
type fakeMetadataLog struct {
	t  *testing.T
	mu struct {
		sync.Mutex
		image       *metadata.Image
		fakeBrokers []*fakeBroker
		last        int64 // the last producer id that was allocated
	}
}

// fakeBroker provides one coordinator's dependencies: a Quorum, ProducerIDAllocator, Peers and a
// Subscription.
type fakeBroker struct {
	log    *fakeMetadataLog
	id     metadata.BrokerID
	set    *replica.Set
	deltas replicatest.Updates

	behind bool                 // its partitions get no updates; guarded by the log's mutex, as late is
	late   []replicatest.Update // the updates that are withheld from them

	mu struct {
		sync.Mutex
		seen      *metadata.Image
		leads     bool
		term      uint64
		stale     bool   // the image is frozen until something is proposed
		before    func() // called before a proposal
		after     func() // called after a proposal
		lost      error  // returned for a proposal although it is applied
		full      error  // returned for a proposal, which is then not applied
		barrier   func() // called during a barrier
		barred    error
		barriers  int
		proposals [][]metadata.Command
		mark      func(ctx context.Context, broker metadata.BrokerID, m MarkerRequest) ([]error, error)
		sync      func(broker metadata.BrokerID, s SyncRequest) error
		// coordinator is the other broker that leads the log, if this one knows it.
		coordinator *Coordinator
	}
}

func (s *fakeBroker) Image() *metadata.Image {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.seen
}

func (s *fakeBroker) IsLeader() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.leads
}

func (s *fakeBroker) Term() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.term
}

func (s *fakeBroker) Barrier(context.Context) error {
	s.mu.Lock()
	s.mu.barriers++
	during, err := s.mu.barrier, s.mu.barred
	s.mu.Unlock()
	if during != nil {
		during()
	}
	return err
}

func (s *fakeBroker) ProposeEach(_ context.Context, cs []metadata.Command) []error {
	s.mu.Lock()
	s.mu.proposals = append(s.mu.proposals, cs)
	full, lost, before, after := s.mu.full, s.mu.lost, s.mu.before, s.mu.after
	s.mu.Unlock()
	if before != nil {
		before()
	}
	errs := make([]error, len(cs))
	for i, c := range cs {
		if full != nil {
			errs[i] = full
			continue
		}
		s.change(func() { s.mu.stale = false }) // a proposal is applied locally before it returns
		if errs[i] = s.log.apply(c); errs[i] == nil {
			errs[i] = lost
		}
	}
	if after != nil {
		after()
	}
	return errs
}

// ProposePair applies both commands at one index.
func (s *fakeBroker) ProposePair(_ context.Context, first metadata.Command, second func(*metadata.Image, uint64) metadata.Command,
) (bool, error) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	index := s.log.mu.image.Index() + 1
	cs := []metadata.Command{first}
	if c := second(s.log.mu.image, index); c != nil {
		cs = append(cs, c)
	}
	s.change(func() { s.mu.proposals = append(s.mu.proposals, cs) })
	err := s.log.applyLocked(index, first)
	return len(cs) == 2 && s.log.applyLocked(index, cs[1]) == nil, err
}

func (s *fakeBroker) Leader() (metadata.BrokerID, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.coordinator != nil {
		return s.mu.coordinator.o.BrokerID, true
	}
	return s.id, s.mu.leads
}

func (s *fakeBroker) Begin(ctx context.Context, _ metadata.BrokerID, b FirstWriteRequest) (uint64, error) {
	s.mu.Lock()
	coordinator := s.mu.coordinator
	s.mu.Unlock()
	return coordinator.HandleFirstWrite(ctx, b)
}

func (s *fakeBroker) NextProducerID(context.Context) (int64, error) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	s.log.mu.last++
	return s.log.mu.last, nil
}

func (s *fakeBroker) WriteMarkers(ctx context.Context, broker metadata.BrokerID, m MarkerRequest) ([]error, error) {
	s.mu.Lock()
	mark := s.mu.mark
	s.mu.Unlock()
	if mark == nil {
		return make([]error, len(m.Partitions)), nil
	}
	return mark(ctx, broker, m)
}

func (s *fakeBroker) Sync(_ context.Context, broker metadata.BrokerID, q SyncRequest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.sync(broker, q)
}

func (s *fakeBroker) SearchMarkers(context.Context, metadata.BrokerID, MarkerSearchRequest) (MarkerSearchResponse, error) {
	return MarkerSearchResponse{}, ErrNotAvailable
}

// change calls how while it holds the broker's mutex.
func (s *fakeBroker) change(how func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	how()
}

func (s *fakeBroker) lead(term uint64) { s.change(func() { s.mu.leads, s.mu.term = true, term }) }

func (s *fakeBroker) depose() { s.change(func() { s.mu.leads = false }) }

// proposed returns the proposed commands of type C.
func proposed[C metadata.Command](s *fakeBroker) []C {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []C
	for _, cs := range s.mu.proposals {
		for _, c := range cs {
			if x, ok := c.(C); ok {
				out = append(out, x)
			}
		}
	}
	return out
}

func (l *fakeMetadataLog) apply(c metadata.Command) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.applyLocked(l.mu.image.Index()+1, c)
}

func (l *fakeMetadataLog) applyLocked(index uint64, c metadata.Command) error {
	im, delta, err := l.mu.image.Apply(index, c)
	l.mu.image = im
	for _, s := range l.mu.fakeBrokers {
		s.late = append(s.late, replicatest.Update{Image: im, Delta: delta})
		l.deliverUpdatesLocked(s)
		s.change(func() {
			if !s.mu.stale {
				s.mu.seen = im
			}
		})
		s.deltas <- replicatest.Update{Image: im, Delta: delta}
	}
	return err
}

// deliverUpdatesLocked passes the pending updates to a broker's partitions, unless they are on
// hold.
func (l *fakeMetadataLog) deliverUpdatesLocked(s *fakeBroker) {
	if s.behind {
		return
	}
	for _, u := range s.late {
		if err := s.set.Apply(context.Background(), u.Image, u.Delta); err != nil {
			l.t.Error(err)
		}
	}
	s.late = nil
}

// hold suspends or resumes the metadata updates for a broker's partitions.
func (l *fakeMetadataLog) hold(s *fakeBroker, behind bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.behind = behind
	l.deliverUpdatesLocked(s)
}

func (l *fakeMetadataLog) must(cs ...metadata.Command) {
	l.t.Helper()
	for _, c := range cs {
		if err := l.apply(c); err != nil {
			l.t.Fatalf("%#v: %v", c, err)
		}
	}
}

func (l *fakeMetadataLog) txn(id string) *metadata.Txn {
	l.mu.Lock()
	defer l.mu.Unlock()
	t, _ := l.mu.image.Txn(id)
	return t
}

func newFakeMetadataLog(t *testing.T) *fakeMetadataLog {
	l := &fakeMetadataLog{t: t}
	l.mu.image = metadata.EmptyImage()
	l.must(
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: newID(t)}},
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID(t)}},
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 3, Incarnation: newID(t)}},
	)
	return l
}

func newID(t *testing.T) uuid.UUID {
	id, err := uuid.New(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// topic makes a topic whose partitions are led by brokers.
func (l *fakeMetadataLog) topic(name string, brokers ...metadata.BrokerID) []metadata.TxnPartition {
	l.t.Helper()
	c := metadata.CreateTopic{ID: newID(l.t), Name: name}
	var out []metadata.TxnPartition
	for i, b := range brokers {
		c.Partitions = append(c.Partitions, []metadata.BrokerID{b})
		out = append(out, metadata.TxnPartition{Topic: c.ID, Partition: int32(i)})
	}
	l.must(c)
	return out
}

// open begins transactions of the ids x-0, x-1 and so on, without a coordinator.
func (l *fakeMetadataLog) open(n int, at []metadata.TxnPartition) {
	l.t.Helper()
	for i := range n {
		id := fmt.Sprint("x-", i)
		l.must(metadata.InitTxn{ID: id, ProducerID: int64(1000 + i), LastEpoch: -1, PreviousProducerID: -1, TimeoutMillis: 60_000})
		l.must(metadata.AddToTxn{ID: id, Revision: l.txn(id).Revision, Partitions: at, Version: 2})
	}
}

func (l *fakeMetadataLog) decide(id string) {
	l.t.Helper()
	t := l.txn(id)
	l.must(metadata.PrepareTxn{ID: id, Revision: t.Revision, Commit: true, Epoch: t.Epoch + 1, LastEpoch: t.Epoch, NextProducerID: -1})
}

// join creates a coordinator on a broker that is not the leader yet. Call it inside a synctest
// bubble.
func (l *fakeMetadataLog) join(id metadata.BrokerID, with func(*Options)) (*Coordinator, *fakeBroker) {
	l.t.Helper()
	dirs := replicatest.OpenDirs(l.t, storage.DirsOptions{
		NodeID:   int32(id),
		OnSynced: func(*commitlog.Log, int64) {},
	})
	set := replica.NewSet(replica.Options{BrokerID: id, Dirs: dirs, Static: replicatest.CacheDurabilitySettings()})
	s := &fakeBroker{log: l, id: id, deltas: make(replicatest.Updates, 100_000), set: set}
	o := Options{
		BrokerID: id, Quorum: s, Set: s.set, IDs: s, Peers: s, Subscribe: func() replica.Subscription { return s.deltas },
		Rules: txn.StateMachine{Expiry: time.Hour},
	}
	if with != nil {
		with(&o)
	}
	l.mu.Lock()
	s.mu.seen = l.mu.image
	l.mu.fakeBrokers = append(l.mu.fakeBrokers, s)
	l.mu.Unlock()
	c := New(o)
	l.t.Cleanup(func() { _ = dirs.Close() })
	l.t.Cleanup(testkit.Run(l.t, c.Run))
	return c, s
}
