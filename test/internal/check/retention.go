package check

import "time"

// RetentionModel models when retention, compaction and trims may and must delete the records of one
// partition. Unlike a History, it uses the brokers' wall clock.
type RetentionModel struct {
	Partition Partition
	Compacted bool
	// Period is retention.ms, or delete.retention.ms if the partition is compacted.
	Period time.Duration
	// Slack is how long a record may remain once it is eligible for deletion, because brokers
	// delete whole segments, and only periodically.
	Slack time.Duration

	records []*retained
	newest  map[string]*retained // by key
}

type retained struct {
	offset                int64
	key                   string
	deletableAt, deleteBy time.Time // zero: never
	gone                  bool      // the record was seen to be absent, or was trimmed
}

// AddWrite adds a record that was acknowledged at now. Records must be added in offset order.
func (t *RetentionModel) AddWrite(now time.Time, offset int64, stamp time.Time, key string, tombstone bool) {
	x := &retained{offset: offset, key: key}
	t.records = append(t.records, x)
	if !t.Compacted {
		x.deletableAt = now.Add(max(stamp.Add(t.Period).Sub(now), t.gracePeriod()))
		x.deleteBy = x.deletableAt.Add(t.Slack)
		return
	}
	if tombstone { // one compaction pass starts its retention period, and another removes it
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
func (t *RetentionModel) gracePeriod() time.Duration { return min(t.Period, 24*time.Hour) }

// AddTrim records that the deletion of the records below an offset was acknowledged.
func (t *RetentionModel) AddTrim(below int64) {
	for _, x := range t.records {
		x.gone = x.gone || x.offset < below
	}
}

// AddReplicaRebuild records that a new replica has fetched the partition. That replica's active
// segment is as new as the replica, so the records that still wait for compaction get their slack
// again. The replica also has its own grace period.
func (t *RetentionModel) AddReplicaRebuild(now time.Time) {
	for _, x := range t.records {
		if t.Compacted && x.deleteBy.After(now) {
			x.deleteBy = x.deleteBy.Add(t.Slack)
		} else if x.deleteBy.After(now) {
			x.deleteBy = now.Add(max(x.deleteBy.Sub(now), t.gracePeriod()+t.Slack))
		}
	}
}

// CheckOffsets checks the offsets that a new consumer found at now, while no producer was writing.
//
// Each replica compacts independently, so another leader may return a superseded value again. That
// value counts as resurrected only if the record that superseded it is gone.
func (t *RetentionModel) CheckOffsets(now time.Time, offsets map[int64]bool) []Anomaly {
	var r report
	for _, x := range t.records {
		there := offsets[x.offset]
		switch {
		case there && x.gone && !t.Compacted:
			r.add(AnomalyResurrected, t.Partition, "offset %d had been deleted", x.offset)
		case there && t.Compacted && !offsets[t.newest[x.key].offset]:
			r.add(AnomalyResurrected, t.Partition, "offset %d has outlived the last record of the key %s", x.offset, x.key)
		case there && !x.deleteBy.IsZero() && now.After(x.deleteBy):
			r.add(AnomalyOverdue, t.Partition, "offset %d expired %s ago", x.offset, now.Sub(x.deletableAt))
		case !there && !x.gone && (x.deletableAt.IsZero() || now.Before(x.deletableAt)):
			r.add(AnomalyLost, t.Partition, "offset %d is gone before its time", x.offset)
		}
		x.gone = x.gone || !there
	}
	return r
}
