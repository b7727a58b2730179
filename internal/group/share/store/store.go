// Package store is the share coordinator: it stores the state of share partitions in the topic
// __share_group_state. The leader of the partition that a key hashes to applies the operations on
// that key, and Store.ApplyOps routes them there.
//
// Every change is written as one of Kafka's snapshot records, so the topic is compacted and needs
// no pruning. Kafka's update records are read after an import.
package store

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// ShareStateTopic is the internal topic that stores the state of share partitions.
const ShareStateTopic = metadata.ShareStateTopic

// Errors that a retry can fix. The operation may have taken effect.
var (
	ErrNotCoordinator = errors.New("this broker is not the coordinator for the share partition")
	ErrNotAvailable   = errors.New("the state of the share partition is not available")
)

// Options configures a Store.
type Options struct {
	BrokerID metadata.BrokerID
	Set      *replica.Set
	Config   config.Share
	Peers    wire.Caller // must not make one call wait for another
	// CreateTopic creates ShareStateTopic in the background.
	CreateTopic func()
	Wall        func() time.Time
	Logger      *slog.Logger
	Failures    *taskhealth.Tracker
}

// Store holds the share state that this broker leads, and routes operations on other state to its
// leaders.
type Store struct {
	o    Options
	ctx  context.Context // ends with Run, because loads and writes continue after their caller has left
	stop context.CancelFunc

	mu     sync.Mutex
	shards map[int32]*shard
	queues map[int32]*opQueue
}

// Result is the outcome of an operation.
type Result struct {
	State *share.State // the state after the operation, or nil; has batches only for OpRead and OpTakeOwnership
	Err   error
}

// New makes a Store.
func New(o Options) *Store {
	s := &Store{o: o, shards: map[int32]*shard{}, queues: map[int32]*opQueue{}}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// Run frees the state of partitions that this broker no longer leads, until ctx ends. Operations fail from then on.
func (s *Store) Run(ctx context.Context) error {
	defer s.stop()
	for timeutil.Sleep(ctx.Done(), time.Minute) {
		s.mu.Lock()
		for i, sh := range s.shards {
			if sh.MirroringEnded() {
				delete(s.shards, i)
			}
		}
		s.mu.Unlock()
	}
	return nil
}

// FindCoordinator returns the partition of ShareStateTopic that holds a key, given as text, and its
// leader. The first call creates the topic.
func (s *Store) FindCoordinator(key string) (int32, metadata.BrokerID, error) {
	t, ok := s.o.Set.Image().Topic(ShareStateTopic)
	if !ok {
		s.o.CreateTopic()
		return 0, metadata.NoBroker, ErrNotAvailable
	}
	i := group.PartitionFor(key, int32(len(t.Partitions)))
	return i, t.Partitions[i].Leader, nil
}

// ApplyOps applies operations wherever their state is, and returns their committed results in
// order. It retries for share.coordinator.write.timeout.ms.
func (s *Store) ApplyOps(ctx context.Context, ops ...share.Op) []Result {
	for deadline := time.Now().Add(s.o.Config.WriteTimeout); len(ops) > 0; {
		_, _, err := s.FindCoordinator("")
		if err == nil {
			break
		}
		if time.Now().After(deadline) || !timeutil.Sleep(ctx.Done(), retryBackoff) {
			return failedResults(len(ops), err)
		}
	}
	return s.runPerPartition(ops, func(partition int32, ops []share.Op) []Result { return s.queueFor(partition).do(ops) })
}

// ApplyLocalOps applies operations on this broker only. Unlike ApplyOps, it neither forwards nor
// retries them.
func (s *Store) ApplyLocalOps(ops []share.Op) []Result { return s.runPerPartition(ops, s.apply) }

// runPerPartition runs f concurrently for the operations of each partition of ShareStateTopic.
func (s *Store) runPerPartition(ops []share.Op, f func(int32, []share.Op) []Result) []Result {
	places := map[int32][]int{}
	for i := range ops {
		partition, _, err := s.FindCoordinator(ops[i].Key.String())
		if err != nil {
			return failedResults(len(ops), err)
		}
		if len(ops) == 1 {
			return f(partition, ops)
		}
		places[partition] = append(places[partition], i)
	}
	results := make([]Result, len(ops))
	var wg sync.WaitGroup
	for partition, at := range places {
		wg.Go(func() {
			own := make([]share.Op, len(at))
			for j, i := range at {
				own[j] = ops[i]
			}
			for j, r := range f(partition, own) {
				results[at[j]] = r
			}
		})
	}
	wg.Wait()
	return results
}

func failedResults(n int, err error) []Result {
	results := make([]Result, n)
	for i := range results {
		results[i].Err = err
	}
	return results
}
