package mirror

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/incomplete"
)

// A KeyComparison determines whether the local log has a key that the source has deleted. Both logs
// are written and compacted while it runs, so they differ in many records, and a table of all keys
// would not fit in memory. However, a record that both logs have is at the same offset in both. The
// logs are therefore merged by offset, and only the suspect keys are kept in memory. There are
// three phases:
//
//   - merging: A key becomes suspect because of a value that only the local log has, or a tombstone
//     that only the source has. A later local record with the same key clears it.
//   - catchingUp: The rest of the local log is searched for such records, until it has everything
//     that the source had. The source may have compacted a value away because of one of them.
//   - confirming: The local log is read again for the remaining suspects, because the local log
//     cleaner may have removed a value and its tombstone in the meantime.
//
// If there are too many suspects, the merge stops early and resumes after the other two phases.
// Memory is therefore bounded, and the source is read only once. Only committed records count. A
// KeyComparison is used by one goroutine, which does not need the Follower's lock for that.
type KeyComparison struct {
	phase comparisonPhase
	// The merge is complete below merged, and stops at end. The other phases have read the local
	// log below next, and the catchingUp phase stops at until. Both end and until may be
	// unknownEnd.
	merged, end int64
	next, until int64

	source   sourceRecords
	suspects map[keyDigest]suspectKey
	maxKeys  int
	trimmed  bool // values below the source's log start offset are suspect too

	deleted      int64 // the offset of a record whose key the source has deleted; -1 for none
	unverifiedTo int64 // the offset after the last trimmed record whose key is still suspect
}

type comparisonPhase int8

const (
	merging comparisonPhase = iota
	catchingUp
	confirming
	compared
)

// maxSuspectKeys bounds the memory of a comparison to about 30 MB.
const maxSuspectKeys = 400_000

// keyDigest is a cryptographic hash of a key, so nobody can craft two keys with the same digest.
type keyDigest [16]byte

func digestOf(key []byte) keyDigest {
	sum := sha256.Sum256(key)
	return keyDigest(sum[:len(keyDigest{})])
}

// suspectKey records why the source may have deleted a key.
type suspectKey struct {
	offset  int64 // of the record that only one log has
	trimmed bool  // the record is below the source's log start, which is inconclusive
	live    bool  // the confirmation has found a local value of the key, and no tombstone after it
}

// Each comparison reads the whole partition, and the next gap invalidates it. A repeated comparison
// therefore waits for a period without gaps, which doubles with each repetition.
const (
	minComparisonBackoff = 3 * time.Second
	maxDoublings         = 8
	backoffResetAfter    = time.Hour
)

// InComparisonBackoff reports whether it is too early to call KeyComparison. During a cutover, the
// backoff is only CutoverQuietPeriod, for which the cutover must wait anyway.
func (f *Follower) InComparisonBackoff(now time.Time, cutover bool) bool {
	g := &f.gaps
	if g.comparison != nil || g.comparisons == 0 {
		return false
	}
	backoff := minComparisonBackoff << min(g.comparisons-1, maxDoublings)
	if cutover {
		backoff = CutoverQuietPeriod
	}
	return now.Sub(g.gapAt) < backoff
}

// KeyComparison returns the comparison that should run now, or nil. Call it before each step,
// because a new gap cancels a comparison, and the next one starts from the beginning.
func (f *Follower) KeyComparison(log LogState) *KeyComparison {
	g := &f.gaps
	if !g.risk.Unchecked || !f.IsLogVerified() {
		return nil
	}
	if g.compareAt == unknownEnd {
		// An earlier leader stored the risk, so its last gap is unknown. But a transaction that is
		// still open at the source can precede only a gap that a trim has caused.
		g.compareAt, g.lastGap = f.source.end, min(log.End, f.source.start)
	}
	if g.comparison == nil && log.HighWatermark >= min(g.compareAt, f.source.end) && log.Stable >= g.lastGap {
		g.comparisons++
		g.comparison = &KeyComparison{
			end: unknownEnd, suspects: map[keyDigest]suspectKey{}, maxKeys: maxSuspectKeys, trimmed: g.pastRetention, deleted: -1,
		}
	}
	return g.comparison
}

// FinishKeyComparison applies the result of a completed comparison. It returns the partition's
// failure, or nil. It ignores a comparison that a gap has cancelled.
func (f *Follower) FinishKeyComparison(c *KeyComparison, rules LogStartPolicy, log LogState) *Failure {
	g := &f.gaps
	var text string
	switch {
	case c != g.comparison:
		return nil
	case c.deleted >= 0:
		text = fmt.Sprintf("the source deleted the key of offset %d, and removed the tombstone before it was "+
			"copied; raise delete.retention.ms at the source or stop its producers, then recover", c.deleted)
	case c.unverifiedTo > log.Start && !f.HasPendingTrim(rules, log):
		text = fmt.Sprintf("the source removed records before they were copied, and has trimmed offset %d, which "+
			"stays here, so it is unknown whether that key was deleted; raise delete.retention.ms and the "+
			"retention at the source or stop its producers, then recover", c.unverifiedTo-1)
	default:
		g.risk, g.pastRetention, g.comparison = StaleKeyRisk{At: c.unverifiedTo}, false, nil
		return nil
	}
	return &Failure{Reason: FailureTombstonesMissed, At: log.Start, FromScratch: true, Text: text}
}

// Step reads one page of the local log, and what it needs of the source. After an error, such as
// ErrNotReadableYet, the caller tries again later.
func (c *KeyComparison) Step(local LocalLog, source SourceLog) (done bool, err error) {
	log := local.State()
	switch c.phase {
	case merging:
		err = c.merge(log, local, source)
	case catchingUp:
		err = c.catchUp(log, local)
	case confirming:
		err = c.confirm(log, local)
	}
	return c.phase == compared, err
}

func (c *KeyComparison) merge(log LogState, local LocalLog, source SourceLog) error {
	if c.end == unknownEnd {
		c.end, c.merged, c.source.next = log.Stable, log.Start, log.Start
	}
	if c.merged = max(c.merged, log.Start); c.merged >= c.end || len(c.suspects) >= c.maxKeys {
		if err := c.skipSourceBelow(min(c.merged, c.end), source); err != nil {
			return err
		}
		c.phase, c.next, c.until = catchingUp, c.merged, unknownEnd
		return nil
	}
	return readKeys(local, &c.merged, c.end, func(r *batch.Record) error {
		if err := c.skipSourceBelow(r.Offset, source); err != nil {
			return err
		}
		shared, err := c.source.take(r.Offset, source)
		if err != nil {
			return err
		}
		shared = shared || c.source.hasLost(r.Offset) // a loss is not a deletion
		trimmed := !shared && r.Offset < c.source.start
		if shared || r.Value == nil || trimmed && !c.trimmed {
			c.clearSuspect(r.Key)
		} else {
			c.suspects[digestOf(r.Key)] = suspectKey{offset: r.Offset, trimmed: trimmed}
		}
		return nil
	})
}

// skipSourceBelow consumes the source's records below an offset, which the local log does not have.
// A tombstone among them was missed, which happens if another replica of the source removed it
// first.
func (c *KeyComparison) skipSourceBelow(offset int64, source SourceLog) error {
	for {
		r, err := c.source.peek(offset-1, source)
		if r == nil {
			return err
		}
		if r.tombstone {
			c.suspects[r.key] = suspectKey{offset: r.offset}
		}
		c.source.records = c.source.records[1:]
	}
}

func (c *KeyComparison) clearSuspect(key []byte) {
	if len(c.suspects) > 0 {
		delete(c.suspects, digestOf(key))
	}
}

func (c *KeyComparison) catchUp(log LogState, local LocalLog) error {
	if c.until == unknownEnd && log.HighWatermark >= c.source.end {
		c.until = log.Stable // the source compacts nothing because of a record above its stable offset
	}
	c.next = max(c.next, log.Start)
	switch {
	case len(c.suspects) == 0 || c.until != unknownEnd && c.next >= c.until:
		c.phase, c.next = confirming, log.Start
		return nil
	case c.next >= log.Stable:
		return ErrNotReadableYet
	}
	return readKeys(local, &c.next, log.Stable, func(r *batch.Record) error {
		c.clearSuspect(r.Key)
		return nil
	})
}

func (c *KeyComparison) confirm(log LogState, local LocalLog) error {
	if c.next = max(c.next, log.Start); len(c.suspects) > 0 && c.next < c.merged {
		return readKeys(local, &c.next, c.merged, func(r *batch.Record) error {
			key := digestOf(r.Key)
			if d, ok := c.suspects[key]; ok {
				d.live = r.Value != nil
				c.suspects[key] = d
			}
			return nil
		})
	}
	for _, d := range c.suspects {
		switch {
		case d.live && d.trimmed:
			c.unverifiedTo = max(c.unverifiedTo, d.offset+1)
		case d.live:
			c.deleted = max(c.deleted, d.offset)
		}
	}
	clear(c.suspects)
	c.phase = merging
	if c.merged >= c.end || c.deleted >= 0 {
		c.phase = compared
	}
	return nil
}

// readKeys reads one page of the local log at *next. It calls do for its committed records that
// have a key and lie below end, and moves *next past those for which do has succeeded.
func readKeys(local LocalLog, next *int64, end int64, do func(*batch.Record) error) error {
	page, err := local.Read(*next, true)
	if err != nil {
		return err
	}
	after, err := page.walkKeys(*next, func(r *batch.Record) error {
		if r.Offset >= end {
			return nil
		}
		if err := do(r); err != nil {
			return err
		}
		*next = r.Offset + 1
		return nil
	})
	if err == nil {
		*next = min(after, end)
	}
	return err
}

// sourceRecords reads the source's committed records that have a key, ordered by offset.
type sourceRecords struct {
	records    []sourceRecord     // read, but not consumed yet
	holes      []incomplete.Range // the fillers of the last read
	next       int64              // the offset of the next read
	start, end int64              // the highest log start and high watermark that the source has reported
}

type sourceRecord struct {
	offset    int64
	tombstone bool
	key       keyDigest // only of a tombstone
}

// peek returns the next record, or nil if there is none up to the offset last.
func (s *sourceRecords) peek(last int64, source SourceLog) (*sourceRecord, error) {
	for len(s.records) == 0 && s.next <= last {
		page, err := source.Read(s.next, true)
		if err != nil {
			return nil, err
		}
		var records []sourceRecord
		next, err := page.walkKeys(s.next, func(r *batch.Record) error {
			record := sourceRecord{offset: r.Offset, tombstone: r.Value == nil}
			if record.tombstone {
				record.key = digestOf(r.Key)
			}
			records = append(records, record)
			return nil
		})
		if err != nil {
			return nil, err
		}
		s.holes = fillersOf(page)
		s.records, s.next, s.start, s.end = records, next, max(s.start, page.Start), max(s.end, page.HighWatermark)
	}
	if len(s.records) == 0 || s.records[0].offset > last {
		return nil, nil
	}
	return &s.records[0], nil
}

// take consumes the record at an offset, and reports whether the source has it. The earlier records
// must have been consumed.
func (s *sourceRecords) take(offset int64, source SourceLog) (bool, error) {
	r, err := s.peek(offset, source)
	if r != nil {
		s.records = s.records[1:]
	}
	return r != nil, err
}

// hasLost reports whether the source has a hole at the offset that take was last called with.
func (s *sourceRecords) hasLost(offset int64) bool {
	return slices.ContainsFunc(s.holes, func(h incomplete.Range) bool { return h.From <= offset && offset < h.To })
}
