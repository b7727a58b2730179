package check

import "time"

// Retention follows one partition through retention, compaction and trims. Unlike a History, it goes
// by the brokers' wall clock.
type Retention struct {
	Partition Partition
	Compacted bool
	// Period is retention.ms, or delete.retention.ms if the partition is compacted.
	Period time.Duration
	// Slack is how long a record may stay once it may go, since segments go whole and in rounds.
	Slack time.Duration

	records []*retained
	newest  map[string]*retained // by key
}

type retained struct {
	offset                int64
	key                   string
	deletableAt, deleteBy time.Time // zero: never
	gone                  bool      // it was seen to be absent, or was trimmed
}

// AddWrite adds a record that was acknowledged at now. Records must be added in the order of offsets.
func (t *Retention) AddWrite(now time.Time, offset int64, stamp time.Time, key string, tombstone bool) {
	x := &retained{offset: offset, key: key}
	t.records = append(t.records, x)
	if !t.Compacted {
		x.deletableAt = now.Add(max(stamp.Add(t.Period).Sub(now), t.gracePeriod()))
		x.deleteBy = x.deletableAt.Add(t.Slack)
		return
	}
	if tombstone { // one pass of compaction starts its term, and another one removes it
		x.deletableAt, x.deleteBy = now.Add(t.Period), now.Add(t.Period+2*t.Slack)
	}
	if old := t.newest[key]; old != nil {
		old.deletableAt, old.deleteBy = now, now.Add(t.Slack)
	}
	if t.newest == nil {
		t.newest = map[string]*retained{}
	}
	t.newest[key] = x
}

// gracePeriod is how long a record must stay after it was written, whatever its timestamp.
func (t *Retention) gracePeriod() time.Duration { return min(t.Period, 24*time.Hour) }

// AddTrim says that the deletion of the records below an offset was acknowledged.
func (t *Retention) AddTrim(below int64) {
	for _, x := range t.records {
		x.gone = x.gone || x.offset < below
	}
}

// AddRebuild says that a new replica has copied the partition. Its active segment is as young as the
// copy, so the records that still wait for compaction get their slack once more. The copy also
// has a grace period of its own.
func (t *Retention) AddRebuild(now time.Time) {
	for _, x := range t.records {
		if t.Compacted && x.deleteBy.After(now) {
			x.deleteBy = x.deleteBy.Add(t.Slack)
		} else if x.deleteBy.After(now) {
			x.deleteBy = now.Add(max(x.deleteBy.Sub(now), t.gracePeriod()+t.Slack))
		}
	}
}

// CheckOffsets judges the offsets that a new reader has found at now, while nobody wrote.
//
// Each replica compacts by itself, so another leader may show a replaced value again. That value
// has returned only if the record that replaced it is gone.
func (t *Retention) CheckOffsets(now time.Time, offsets map[int64]bool) []Anomaly {
	var r report
	for _, x := range t.records {
		there := offsets[x.offset]
		switch {
		case there && x.gone && !t.Compacted:
			r.add(Resurrected, t.Partition, "offset %d had been deleted", x.offset)
		case there && t.Compacted && !offsets[t.newest[x.key].offset]:
			r.add(Resurrected, t.Partition, "offset %d has outlived the last record of the key %s", x.offset, x.key)
		case there && !x.deleteBy.IsZero() && now.After(x.deleteBy):
			r.add(Overdue, t.Partition, "offset %d expired %s ago", x.offset, now.Sub(x.deletableAt))
		case !there && !x.gone && (x.deletableAt.IsZero() || now.Before(x.deletableAt)):
			r.add(Lost, t.Partition, "offset %d is gone before its time", x.offset)
		}
		x.gone = x.gone || !there
	}
	return r
}
