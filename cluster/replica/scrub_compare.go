package replica

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
)

// Replicas can differ although every batch has a valid checksum, after a bug or an unclean
// election. To detect that, a follower computes the checksum of each range of offsets that its
// scrubber has read anyway, and asks the leader for the checksum of the same range.
//
// A difference counts only if it is still there after a delay, because the follower may be about to
// truncate the range. Either replica may be the correct one, so a difference is only reported, and
// never repaired. Compacted logs differ in their bytes by design; scrub_compare_compacted.go
// compares those.

// ChecksumRequest asks a leader for the checksum of a range of offsets below its high watermark.
type ChecksumRequest struct {
	TopicID   uuid.UUID
	Partition int32
	Epoch     metadata.LeaderEpoch // the leader epoch that the follower expects
	From, To  int64
}

// DivergentRange is a range of offsets in which a follower's batches differ from its leader's.
type DivergentRange struct {
	From, To int64
	Leader   metadata.BrokerID
	Reason   string // how compacted logs differ, as a full clause; empty if checksums differ
}

const (
	compareTimeout = 30 * time.Second
	// recheckDelay is the delay before a difference is rechecked. The follower may be about to truncate the range.
	recheckDelay = 2 * time.Second
)

// CompareWithLeader checks a range of a log against the leader's. storage.DirsOptions.OnVerified
// calls it. If the leader does not respond, or has deleted or compacted the range, the range is
// skipped until the scrubber's next pass.
func (s *Set) CompareWithLeader(ctx context.Context, l *commitlog.Log, mine commitlog.RangeChecksum) {
	tp := l.TopicPartition()
	t, ok := s.byName.get(tp.Topic)
	if !ok || s.leaderChecksum == nil {
		return
	}
	p := t.partition(tp.Partition)
	if p == nil || p.log != l {
		return
	}
	same, _ := s.matchesLeaderChecksum(ctx, p, mine)
	if same == nil {
		return
	}
	if *same {
		if d := p.diagnostics.differs.Load(); d != nil && mine.From <= d.From && d.To <= mine.To {
			p.diagnostics.differs.Store(nil)
		}
		return
	}
	if !timeutil.Sleep(ctx.Done(), recheckDelay) {
		return
	}
	mine, err := l.Checksum(ctx, mine.From, mine.To)
	if err != nil {
		return
	}
	same, leader := s.matchesLeaderChecksum(ctx, p, mine)
	if same == nil || *same {
		return
	}
	if p.diagnostics.differs.Swap(&DivergentRange{From: mine.From, To: mine.To, Leader: leader}) == nil {
		s.logger.Error("replica differs from its leader", "topic", tp.Topic, "partition", tp.Partition, "offset", mine.From,
			"end", mine.To, "broker", leader)
	}
}

// matchesLeaderChecksum asks the leader whether it has the same bytes in the range of offsets that
// the local checksum covers. The result same is nil if that cannot be determined now.
func (s *Set) matchesLeaderChecksum(ctx context.Context, p *Partition, mine commitlog.RangeChecksum,
) (same *bool, leader metadata.BrokerID) {
	r := p.role.Load()
	leader = r.meta.Leader
	if r.err != nil || r.leads || leader < 0 || !mine.Comparable || mine.From < p.log.Start() || mine.To > p.log.HighWatermark() {
		return nil, leader
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	theirs, err := s.leaderChecksum(ctx, leader, ChecksumRequest{p.TopicID(), p.index, r.meta.LeaderEpoch, mine.From, mine.To})
	if err != nil || !theirs.Comparable || p.log.End() < mine.To || !p.isFollowerIn(r.meta.LeaderEpoch) {
		return nil, leader
	}
	ok := theirs == mine
	return &ok, leader
}

// RangeChecksum returns the checksum of a range of the leader's log, for a follower's
// CompareWithLeader. For a compacted topic it returns a commitlog.RangeChecksum without Whole, which the
// follower skips.
//
// Errors: *NotLeaderError in another leader epoch, those of Get and commitlog.Log.Checksum.
func (s *Set) RangeChecksum(ctx context.Context, q ChecksumRequest) (commitlog.RangeChecksum, error) {
	p, err := s.ByID(q.TopicID, q.Partition)
	if err != nil {
		return commitlog.RangeChecksum{}, err
	}
	r := p.role.Load()
	switch {
	case r.err != nil:
		return commitlog.RangeChecksum{}, r.err
	case !r.leads || r.meta.LeaderEpoch != q.Epoch:
		return commitlog.RangeChecksum{}, &NotLeaderError{Leader: r.meta.Leader, Epoch: r.meta.LeaderEpoch}
	case p.log.Config().Compact:
		return commitlog.RangeChecksum{From: q.From, To: q.To}, nil
	case q.To > p.log.HighWatermark():
		return commitlog.RangeChecksum{}, &commitlog.OffsetRangeError{Offset: q.To, Start: p.log.Start(), End: p.log.HighWatermark()}
	}
	return p.log.Checksum(ctx, q.From, q.To)
}

// DivergentRange returns the range in which the replica was found to differ from its leader, or
// nil.
func (p *Partition) DivergentRange() *DivergentRange { return p.diagnostics.differs.Load() }
