package mirror

import (
	"errors"
	"math"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/incomplete"
)

// A filler is an empty batch that covers offsets without records. Such offsets are unverified until
// the source shows that it has no records there either. If the source does have one, the partition
// fails, and a recovery copies it again from that offset. The fillers themselves identify the
// offsets to request, so the metadata stores nothing. Fillers that need verification have two
// causes:
//
//   - After empty responses, the follower fills a compacted log up to the source's end offset. It
//     keeps fetching from the start of those fillers until the source sends a batch. No record
//     therefore follows an unverified filler, and a new leader finds all of them at the end of the
//     log.
//   - A repair leaves fillers anywhere within LogState.Holes. A HoleCheck reads only that range.

// noFillers is above every offset.
const noFillers = math.MaxInt64

// fillersAtEnd returns where the fillers at the local log's end begin, but no offset below start.
// It returns noFillers if there are none.
func fillersAtEnd(start, end int64, local LocalLog) (int64, error) {
	from := int64(noFillers)
	for end > start {
		b, err := local.BatchAt(end - 1)
		if err != nil || !b.IsGapFiller() || b.BaseOffset() >= end {
			return from, err
		}
		end = max(start, b.BaseOffset())
		from = end
	}
	return from, nil
}

// verifyFillers compares a response with the fillers at the local log's end.
func (f *Follower) verifyFillers(r FetchResponse, log LogState, local LocalLog) FollowerStep {
	if f.filledFrom == noFillers {
		return FollowerStep{}
	}
	found, next, err := firstRecordIn(LogPage{Records: r.Records}, incomplete.Range{From: r.Request.From, To: log.End})
	switch {
	case errors.Is(err, ErrNotReadableYet):
	case err != nil:
		return FollowerStep{Wait: err}
	case found >= 0:
		return divergedWithin(found, local, onlyAtSource, found)
	case next < log.End:
		f.filledFrom = next
	default:
		f.filledFrom = noFillers
	}
	return FollowerStep{}
}

const onlyAtSource = "the copy has a hole at offset %d, where the source has records"

// firstRecordIn returns the offset of a page's first record within r, or -1, and the offset of the
// next read. The page was read at r.From.
func firstRecordIn(p LogPage, r incomplete.Range) (found, next int64, err error) {
	records := batch.NewReader(0)
	defer records.Close()
	found = -1
	next, err = p.walk(r.From, func(b batch.Batch) error {
		if found >= 0 || b.RecordCount() == 0 || b.BaseOffset() >= r.To {
			return nil
		}
		if err := records.Reset(b); err != nil {
			return err
		}
		for found < 0 && records.NextWithSizeLimit(batch.MaxUnchunkedRecordBytes) {
			if at := records.Record().Offset; at >= r.From && at < r.To {
				found = at
			}
		}
		return records.Err()
	})
	return found, next, err
}

// withHole moves a step's failure back to an earlier hole that lies within the source's log, so
// that the recovery begins there and the user need not recover twice.
func withHole(s FollowerStep, r DivergenceCheckResponse, local LocalLog) FollowerStep {
	log := local.State()
	at := max(log.Holes.From, log.Start, r.Start)
	if s.Failure == nil || at >= min(log.Holes.To, s.Failure.At) {
		return s
	}
	if b, err := local.BatchAt(at); err != nil || !b.IsGapFiller() {
		return s // a HoleCheck follows the recovery
	}
	return divergedWithin(at, local, "%s; the copy also has a hole at offset %d", s.Failure.Text, at)
}

func fillersOf(p LogPage) (all []incomplete.Range) {
	eachBatch(p.Records, func(b batch.Batch) bool {
		if b.IsGapFiller() && b.ProducerID() < 0 {
			all = append(all, incomplete.Range{From: b.BaseOffset(), To: b.NextOffset()})
		}
		return true
	})
	return all
}

// sourceHasHole is the suffix of the reason of a failure whose recovery also discards older
// records. It must not change, because the recovery looks for it in the reason that is stored in
// the metadata.
const sourceHasHole = "; this copy may also have records that a repair of the source has given up"

// AddSourceHoleWarning extends the failure's text if its recovery would discard records at offsets
// where the source's log has a hole. The source's offsets do not reveal that; only its batches do.
//
// Recovering a repaired partition is meant to restore records, so the whole range that the recovery
// would replace is read. In other cases the user is warned of a loss anyway, and only the beginning
// of the log is read.
func (f *Failure) AddSourceHoleWarning(local LocalLog, source SourceLog) {
	log := local.State()
	replaced, repaired := incomplete.Range{From: f.At, To: log.End}, f.Reason == FailureDiverged && !log.Holes.Empty()
	if f.FromScratch || log.StaleKeyRisk.Unchecked {
		replaced.From = log.Start
	} else if !repaired {
		return
	}
	if !repaired {
		replaced.To = replaced.From + 1
	}
	if found, err := fillsHole(local, source, replaced); found || repaired && err != nil {
		f.Text += sourceHasHole
	}
}

// fillsHole reports whether the local log has a record in a hole of the source's pages that cover r.
func fillsHole(local LocalLog, source SourceLog, r incomplete.Range) (bool, error) {
	for !r.Empty() {
		page, err := source.Read(r.From, false)
		if err != nil {
			return false, err
		}
		for _, hole := range fillersOf(page) {
			hole.From = max(hole.From, r.From)
			own, _ := local.Read(hole.From, false) // the hole may lie beyond the local log's end
			if found, _, _ := firstRecordIn(own, hole); found >= 0 {
				return true, nil
			}
		}
		if len(page.Records) > 0 {
			r.To = min(r.To, page.HighWatermark)
		}
		if r.From, err = page.walk(r.From, func(batch.Batch) error { return nil }); err != nil {
			return false, err
		}
	}
	return false, nil
}

// A HoleCheck asks the source whether it still has records at the offsets that were lost in repairs
// of the local log. It is used by one goroutine, which does not need the Follower's lock for that.
type HoleCheck struct {
	unread incomplete.Range   // of the local log
	holes  []incomplete.Range // found in the local log, and not verified yet

	// NoHoles indicates that no hole was found in the local log, as after a recovery.
	NoHoles bool
	Failure *Failure
}

// NeedsHoleCheck reports whether the local log may have a hole that the source can fill.
func (f *Follower) NeedsHoleCheck(log LogState) bool { return !f.holesVerified && !log.Holes.Empty() }

// HoleCheck returns the check that is to run now, or nil.
func (f *Follower) HoleCheck(log LogState) *HoleCheck {
	if !f.NeedsHoleCheck(log) || !f.IsLogVerified() {
		return nil
	}
	if f.holes == nil {
		f.holes = &HoleCheck{unread: incomplete.Range{From: log.Holes.From, To: min(log.Holes.To, log.End)}, NoHoles: true}
	}
	return f.holes
}

// FinishHoleCheck applies the result of the completed HoleCheck.
func (f *Follower) FinishHoleCheck() { f.holesVerified = f.holes.Failure == nil }

// Step reads one page of either log. After an error, such as ErrNotReadableYet, the caller tries
// again later.
func (c *HoleCheck) Step(local LocalLog, source SourceLog) (done bool, err error) {
	log := local.State()
	c.unread.From = max(c.unread.From, log.Start)
	switch {
	case len(c.holes) > 0:
		err = c.checkSource(local, source)
	case !c.unread.Empty():
		err = c.findHoles(log, local)
	}
	return c.Failure != nil || len(c.holes) == 0 && c.unread.Empty(), err
}

func (c *HoleCheck) findHoles(log LogState, local LocalLog) error {
	page, err := local.Read(c.unread.From, false)
	if err != nil {
		return err
	}
	next, err := page.walk(c.unread.From, func(b batch.Batch) error {
		hole := incomplete.Range{From: c.unread.From, To: b.BaseOffset()} // the object store has gaps for fillers
		if log.Compacted || hole.From < log.CompactedTo {
			hole.From = max(hole.From, hole.To)
		}
		if b.IsGapFiller() {
			hole.To = b.NextOffset()
		}
		if !hole.Empty() && hole.From < c.unread.To {
			c.holes, c.NoHoles = append(c.holes, hole), false
		}
		c.unread.From = b.NextOffset()
		return nil
	})
	c.unread.From = max(c.unread.From, next)
	return err
}

func (c *HoleCheck) checkSource(local LocalLog, source SourceLog) error {
	hole := &c.holes[0]
	page, err := source.Read(hole.From, false)
	if err != nil {
		return err
	}
	found, next, err := firstRecordIn(page, *hole)
	switch {
	case err != nil:
	case found >= 0:
		s := divergedWithin(found, local, onlyAtSource, found)
		c.Failure, err = s.Failure, s.Wait
	case next < hole.To:
		hole.From = next
	default:
		c.holes = c.holes[1:]
	}
	return err
}
