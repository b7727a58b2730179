package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/txn"
)

// Before it decides a commit, the coordinator has the leaders sync the partitions that
// txn.PartitionsToSync returns. A sync does not restore records that a power loss destroyed while
// the transaction was open, and a log cannot detect that its end is missing. But acknowledged
// records are lost only if every in-sync replica restarts without evidence that its logs are
// complete. So a leader that has restarted that way since the transaction began rejects the commit,
// and the producer aborts and repeats its work.
//
// The result of a sync is not stored. After a change of coordinator or leader, the producer's retry
// causes another sync.

// syncWait bounds one attempt to sync a transaction's partitions. It is below the clients' request
// timeout.
const syncWait = 4 * time.Second

// SyncRequest asks a leader to sync partitions of an open transaction on all in-sync replicas.
type SyncRequest struct {
	ID         string // transactional id
	BeginIndex uint64 // the index of the metadata log at which the transaction began
	Partitions []metadata.TxnPartition
}

// makeDurable returns nil once the open transaction t may be committed.
//
// Errors: txn.ErrRecordsLost, txn.ErrConcurrentTransactions.
func (c *Coordinator) makeDurable(ctx context.Context, t *metadata.Txn) error {
	im := c.o.Quorum.Image()
	partitions := txn.PartitionsToSync(t, func(topic uuid.UUID) txn.Durability { return c.durabilityOf(im, topic, t.Revision) })
	if len(partitions) == 0 {
		return nil
	}
	byBroker := map[metadata.BrokerID][]metadata.TxnPartition{}
	for _, at := range partitions {
		switch topic, p := partitionOf(im, at); {
		case p == nil: // the topic was deleted
		case p.Leader == metadata.NoBroker:
			return fmt.Errorf("%w: cannot sync %s-%d to disk because it has no leader",
				txn.ErrConcurrentTransactions, topic, at.Partition)
		default:
			byBroker[p.Leader] = append(byBroker[p.Leader], at)
		}
	}
	ctx, cancel := c.contextUntilLeaderChange(ctx, syncWait, byBroker)
	defer cancel()
	errs := make([]error, len(byBroker))
	var asking sync.WaitGroup
	i := 0
	for broker, at := range byBroker {
		result := &errs[i]
		i++
		asking.Go(func() {
			*result = c.syncOnBroker(ctx, broker, SyncRequest{ID: t.ID, BeginIndex: t.Revision, Partitions: at})
		})
	}
	asking.Wait()
	if slices.ContainsFunc(errs, func(err error) bool { return errors.Is(err, txn.ErrRecordsLost) }) {
		return txn.ErrRecordsLost
	}
	if err := cmp.Or(errs...); err != nil {
		c.o.Logger.Debug("transaction is not synced yet", "txn", t.ID, "err", err)
		return txn.ErrConcurrentTransactions
	}
	return nil
}

// durabilityOf returns the durability of a topic for a transaction that began at the given index of
// the metadata log.
func (c *Coordinator) durabilityOf(im *metadata.Image, topic uuid.UUID, beginIndex uint64) txn.Durability {
	t, ok := im.TopicByID(topic)
	switch {
	case !ok || !c.o.Set.MayUseFsync(im, t.Name):
		return txn.DurabilityCached
	case c.o.Set.TopicSyncedSince(t.Name, beginIndex):
		return txn.DurabilitySynced
	}
	return txn.DurabilityPartlySynced
}

func (c *Coordinator) syncOnBroker(ctx context.Context, broker metadata.BrokerID, s SyncRequest) error {
	switch {
	case broker == c.o.BrokerID:
		return c.SyncPartitions(ctx, s)
	case c.o.Peers == nil:
		return ErrNotAvailable
	}
	return c.o.Peers.Sync(ctx, broker, s)
}

// SyncPartitions returns once the in-sync replicas have synced everything that the requested
// partitions currently contain. This broker must lead them. The caller is the transaction
// coordinator, which may be another broker.
//
// Errors: txn.ErrRecordsLost. All other errors are retriable.
func (c *Coordinator) SyncPartitions(ctx context.Context, s SyncRequest) error {
	switch since, registered := c.o.IntactSince(); {
	case !registered:
		return ErrNotAvailable
	case s.BeginIndex <= since:
		c.o.Logger.Warn("rejected a commit because records of the transaction may have been lost in a power failure",
			"txn", s.ID)
		return txn.ErrRecordsLost
	}
	ctx, cancel := context.WithTimeout(ctx, syncWait)
	defer cancel()
	parts, ends := make([]*replica.Partition, len(s.Partitions)), make([]replica.LeaderProgress, len(s.Partitions))
	for i, at := range s.Partitions {
		var err error
		if parts[i], err = c.o.Set.ByID(at.Topic, at.Partition); err != nil {
			return err
		}
		if ends[i], err = parts[i].LeaderProgress(); err != nil {
			return err
		}
		parts[i].RequestSync(ends[i].End)
	}
	for i, p := range parts {
		if err := p.WaitDurable(ctx, ends[i].Epoch, ends[i].End); err != nil {
			return err
		}
	}
	return nil
}
