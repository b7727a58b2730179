package commitlog

import (
	"cmp"
	"time"
)

// CleanupBlocker describes why retention or compaction cannot shrink a log as configured.
// ApplyRetention updates it.
type CleanupBlocker struct {
	Reason   CleanupBlockReason
	From, To int64     // offsets of the affected segments
	Bytes    int64     // size of the affected segments
	Until    time.Time // expected time of deletion; zero if unknown
	Err      error     // the failure, if Reason is BlockedByFailure
}

// CleanupBlockReason is what retention or compaction waits for.
type CleanupBlockReason string

const (
	// BlockedByTimestamps: the records have timestamps later than their append, and retention counts from those.
	BlockedByTimestamps CleanupBlockReason = "timestamps"
	// BlockedByReplicas: the records lie above the high watermark.
	BlockedByReplicas CleanupBlockReason = "replicas"
	// BlockedByTransaction: compaction stops at an open transaction.
	BlockedByTransaction CleanupBlockReason = "transaction"
	// BlockedByFailure: compaction fails and is being retried.
	BlockedByFailure CleanupBlockReason = "failure"
)

// longTransaction is how long an open transaction may block a closed segment before that is reported. Transactions end
// within transaction.max.timeout.ms, 15 minutes by default.
const longTransaction = time.Hour

// CleanupBlocker returns what blocks retention or compaction, or nil.
func (l *Log) CleanupBlocker() *CleanupBlocker { return l.retention.blocked.Load() }

// updateBlocker records what keeps retention or compaction from shrinking the log. It runs after
// retention, and keeps the previous result if a segment cannot be read.
func (r *retention) updateBlocker(now time.Time, mayRaiseStart bool) {
	c, segs := r.config.Load(), r.segments.all()
	var h *CleanupBlocker
	var err error
	if mayRaiseStart && c.Delete && !c.Archive.Tiered { // a tiered log waits for its uploads, whose lag is reported elsewhere
		h, err = r.findBlocker(segs, now)
	}
	if h == nil && err == nil && c.Compact {
		h, err = r.compactor.findBlocker(segs, now)
	}
	if err == nil {
		r.blocked.Store(h)
	}
}

func (r *retention) findBlocker(segs []*segment, now time.Time) (h *CleanupBlocker, err error) {
	c := r.config.Load()
	excess := int64(-1)
	if c.RetentionBytes >= 0 {
		excess = r.segments.bytes.Load() - c.RetentionBytes
	}
	for i, s := range segs {
		last, size := i+1 == len(segs), s.size.Load()
		excess -= size
		if size == 0 || last && c.RetentionAge < 0 {
			break
		}
		over := excess >= 0 && !last
		if !over && c.RetentionAge >= 0 {
			written, err := s.modified()
			if err != nil {
				return nil, err
			}
			over = now.UnixMilli()-written > c.RetentionAge.Milliseconds()
		}
		if !over {
			break
		}
		end := r.end.Load()
		if !last {
			end = segs[i+1].base
		}
		if h == nil {
			if h, err = r.blockerFor(s, end, now); h == nil {
				return nil, err
			}
		}
		h.To = end
		h.Bytes += size
	}
	return h, nil
}

// blockerFor returns the reason why a segment that ends before offset end was not deleted, or nil
// if it is about to be deleted.
func (r *retention) blockerFor(s *segment, end int64, now time.Time) (*CleanupBlocker, error) {
	if end > r.hw.Load() {
		return &CleanupBlocker{Reason: BlockedByReplicas, From: s.base}, nil
	}
	t, _, timeErr := s.maxTime()
	written, fileErr := s.modified()
	age := r.config.Load().RetentionAge
	until := time.UnixMilli(t).Add(age)
	// Timestamps are not the cause in two cases. A segment that has expired by the wall clock is
	// waiting for the expiry time, which lags while a clock is suspect. And a young segment has
	// only just exceeded retention.bytes.
	isYoung := age < 0 || now.UnixMilli()-written <= age.Milliseconds()
	if err := cmp.Or(timeErr, fileErr); err != nil || t < 0 || isYoung || !until.After(r.wallClockAtLeast(now)) {
		return nil, err
	}
	return &CleanupBlocker{Reason: BlockedByTimestamps, From: s.base, Until: until}, nil
}

func (cp *Compactor) findBlocker(segs []*segment, now time.Time) (h *CleanupBlocker, err error) {
	if err := cp.failure.Load(); err != nil {
		return &CleanupBlocker{Reason: BlockedByFailure, From: segs[0].base, To: cp.end.Load(), Bytes: cp.segments.bytes.Load(), Err: *err}, nil
	}
	stable, hw := cp.stableOffset(), cp.hw.Load()
	for i, s := range segs[:len(segs)-1] {
		end := segs[i+1].base
		if end <= stable {
			continue
		}
		written, err := s.modified()
		if err != nil {
			return nil, err
		}
		if end > hw || now.UnixMilli()-written < longTransaction.Milliseconds() {
			break
		}
		if h == nil {
			h = &CleanupBlocker{Reason: BlockedByTransaction, From: stable}
		}
		h.To = end
		h.Bytes += s.size.Load()
	}
	return h, nil
}
