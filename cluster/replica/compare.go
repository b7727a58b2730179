package replica

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/storage/commitlog"
)

// Batches with valid checksums may still differ between replicas, after a bug or an unclean election. So a follower compares each
// range that its scrubber has read with the leader's. Either copy may be the right one, so a difference is only reported.

// SumRequest asks a leader for the sum of a range of offsets below its high watermark.
type SumRequest struct {
	TopicID   uuid.UUID
	Partition int32
	Epoch     metadata.LeaderEpoch // of the leadership that is asked
	From, To  int64
}

// Difference is a range of offsets in which a follower has other batches than its leader.
type Difference struct {
	From, To int64
	Leader   metadata.BrokerID
	Reason   string // how the tables of a compacted log differ, as a full clause; empty for other bytes
}

const (
	compareTimeout = 30 * time.Second
	// comparePause is the delay before a difference is rechecked. The follower may be about to truncate the range.
	comparePause = 2 * time.Second
)

// Compare checks a range of a log against the leader's. storage.DirsOptions.OnVerified calls it. If the leader does not respond, or
// has deleted or compacted the range, it is skipped until the next round.
func (s *Set) Compare(ctx context.Context, l *commitlog.Log, mine commitlog.Sum) {
	tp := l.TopicPartition()
	t, ok := s.byName.get(tp.Topic)
	if !ok || s.sumOf == nil {
		return
	}
	p := t.partition(tp.Partition)
	if p == nil || p.log != l {
		return
	}
	same, _ := s.sameAs(ctx, p, mine)
	if same == nil {
		return
	}
	if *same {
		if d := p.differs.Load(); d != nil && mine.From <= d.From && d.To <= mine.To {
			p.differs.Store(nil)
		}
		return
	}
	select {
	case <-ctx.Done():
		return
	case <-time.After(comparePause):
	}
	mine, err := l.Sum(ctx, mine.From, mine.To)
	if err != nil {
		return
	}
	same, leader := s.sameAs(ctx, p, mine)
	if same == nil || *same {
		return
	}
	if p.differs.Swap(&Difference{From: mine.From, To: mine.To, Leader: leader}) == nil {
		s.logger.Error("replica differs from its leader", "topic", tp.Topic, "partition", tp.Partition, "offset", mine.From,
			"end", mine.To, "broker", leader)
	}
}

// sameAs reports whether the leader has the same bytes in a range; nil: not known.
func (s *Set) sameAs(ctx context.Context, p *Partition, mine commitlog.Sum) (same *bool, leader metadata.BrokerID) {
	r := p.role.Load()
	leader = r.meta.Leader
	if r.err != nil || r.leads || leader < 0 || !mine.Whole || mine.From < p.log.Start() || mine.To > p.log.HighWatermark() {
		return nil, leader
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	theirs, err := s.sumOf(ctx, leader, SumRequest{p.TopicID(), p.index, r.meta.LeaderEpoch, mine.From, mine.To})
	if err != nil || !theirs.Whole || p.log.End() < mine.To || !p.follows(r.meta.LeaderEpoch) {
		return nil, leader
	}
	ok := theirs == mine
	return &ok, leader
}

// Sum answers a follower. Where the topic is compacted, the sum is not whole.
//
// Errors: *NotLeaderError in another leadership, those of Get and commitlog.Log.Sum.
func (s *Set) Sum(ctx context.Context, q SumRequest) (commitlog.Sum, error) {
	p, err := s.ByID(q.TopicID, q.Partition)
	if err != nil {
		return commitlog.Sum{}, err
	}
	r := p.role.Load()
	switch {
	case r.err != nil:
		return commitlog.Sum{}, r.err
	case !r.leads || r.meta.LeaderEpoch != q.Epoch:
		return commitlog.Sum{}, &NotLeaderError{Leader: r.meta.Leader, Epoch: r.meta.LeaderEpoch}
	case p.log.Config().Compact:
		return commitlog.Sum{From: q.From, To: q.To}, nil
	case q.To > p.log.HighWatermark():
		return commitlog.Sum{}, &commitlog.OffsetRangeError{Offset: q.To, Start: p.log.Start(), End: p.log.HighWatermark()}
	}
	return p.log.Sum(ctx, q.From, q.To)
}

// Difference is where the replica was found to differ from its leader; nil: nowhere.
func (p *Partition) Difference() *Difference { return p.differs.Load() }
