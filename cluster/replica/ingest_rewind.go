package replica

import (
	"context"
	"errors"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/commitlog"
)

// Each replica applies a metadata.IngestRewind once, and records that with an empty marker file.
// Every ingesting log has such a file from the start of its ingest, so a file of an earlier epoch
// shows that a rewind is due. A missing file is inconclusive: it may have been lost, or the replica
// may have been down since before the ingest began. Such a log is never truncated when it is
// opened.
//
// A rewind leaves only the leader eligible, and the other replicas apply it before they fetch
// again. A log without the file therefore keeps its records if the partition depends on it. Any
// other such log goes offline, leaves the ISR, and is quarantined and rebuilt as in rebuild.go.

// beforeAnyRewind is the leader epoch in the marker file of an existing log that begins to ingest.
// The start of the ingest and a rewind both raise the epoch, so every rewind has a higher one.
const beforeAnyRewind metadata.LeaderEpoch = 1

var errRewindUnknown = errors.New("this replica may have missed a truncation of the partition, so its log will be " +
	"replicated again from the leader")

// rewind applies m.Rewind, which is new to p. If that fails, the partition goes offline.
func (s *Set) rewind(p *Partition, m metadata.Partition) {
	r := commitlog.IngestRewind{Epoch: int32(m.Rewind.Epoch), Previous: int32(m.Rewind.Previous), To: m.Rewind.To}
	justOpened := p.role.Load() == &noRole
	leaderless := m
	leaderless.Leader = metadata.NoBroker
	p.ApplyRole(leaderless) // nothing is served or appended while the log shrinks
	var err error
	if justOpened {
		err = s.checkRewindKnown(p, &m, r)
	}
	before := int64(-1)
	if err == nil {
		before, err = p.log.RewindIngest(int32(m.LeaderEpoch), r)
	}
	if err != nil {
		s.logger.Error("replica is offline on this broker", "topic", p.Topic(), "partition", p.Index(), "err", err)
		p.reopenable.Store(true)
		p.fail(p.offlineError(err))
	} else if before >= 0 {
		p.readable.Store(p.appended.Load())
		p.savedStart.Store(min(p.savedStart.Load(), p.log.Start()))
		if d := p.diagnostics.differs.Load(); d != nil && d.From >= p.log.End() { // the differing records are gone
			p.diagnostics.differs.CompareAndSwap(d, nil)
		}
		s.logger.Warn("truncated the log, because the mirrored or restored partition was rewound or the topic was recreated",
			"topic", p.Topic(), "partition", p.Index(), "from", before, "to", p.log.End())
	}
}

// checkRewindKnown returns errRewindUnknown for a log that may or may not have applied r. If the
// partition depends on such a log, it counts as rewound instead.
func (s *Set) checkRewindKnown(p *Partition, m *metadata.Partition, r commitlog.IngestRewind) error {
	switch unknown, err := p.log.IsIngestRewindUnconfirmed(r); {
	case !unknown:
		return err
	case !dependsOn(m, s.self):
		return errRewindUnknown
	}
	s.logger.Warn("log has no karst.rewound-in-epoch-* marker file; keeping the records and recreating the file",
		"topic", p.Topic(), "partition", p.Index())
	s.markRewound(p, m.Rewind.Epoch)
	return nil
}

func (s *Set) markRewound(p *Partition, epoch metadata.LeaderEpoch) {
	if err := p.log.MarkIngestRewound(int32(epoch)); err != nil {
		s.logger.Warn("cannot write the karst.rewound-in-epoch-* marker file; after a restart, the log may have to "+
			"be replicated again from the leader", "topic", p.Topic(), "partition", p.Index(), "err", err)
	}
}

// dependsOn reports whether a broker leads a partition, or may be needed as its next leader.
func dependsOn(m *metadata.Partition, id metadata.BrokerID) bool {
	return m.Leader == id || m.Leader < 0 && isInISROrELR(m, id) || slices.Contains(m.LastKnown, id)
}

func (r *role) isRewindUnknown() bool { return errors.Is(r.err, errRewindUnknown) }

// rebuildUnrewoundLog quarantines a log that has failed with errRewindUnknown, and begins an empty
// one.
func (s *Set) rebuildUnrewoundLog(ctx context.Context, p *Partition) {
	s.applying.Lock()
	defer s.applying.Unlock()
	if r := p.role.Load(); r.isRewindUnknown() && !isInISROrELR(&r.meta, s.self) {
		s.logger.Warn("replica may have missed the truncation of a mirrored or restored partition; moving its log "+
			"aside and replicating it again from the leader",
			"topic", p.Topic(), "partition", p.Index(), "end", p.log.End())
		s.rebuildLog(ctx, p)
	}
}
