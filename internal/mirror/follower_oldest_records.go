package mirror

import (
	"cmp"
	"fmt"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
)

// Fetching continues from the end of the local log, so a log that starts above the source's never
// receives the records below its start. That is correct if local retention has deleted them. It is
// a loss if they were trimmed here by mistake before the topic was adopted, or if the retention has
// been increased since. Each check therefore also requests the source's first record that local
// retention would keep. A mirror partition that starts above that record is incomplete.

// oldestRecords is what the last check has found about the records below the local log start.
type oldestRecords struct {
	from, to  int64     // the range of offsets that the source has and the local log should have
	retention Retention // of the local log, at the check
	start     int64     // the local log start offset at the check
	// early indicates that the check ran right after a change of the retention, so a deletion under
	// the previous retention may still follow. outdated indicates that the retention has changed
	// since the check, even if it has changed back.
	early, outdated bool
}

// RetentionCutoff returns the timestamp to look up for DivergenceCheckResponse.FirstRetained, and
// whether a check must look it up. sourceStart is the log start offset that the source has just
// reported.
func RetentionCutoff(now time.Time, sourceStart int64, log LogState) (millis int64, ask bool) {
	millis, ask = log.Retention.RetainsSince(now, log)
	return millis, ask && sourceStart < log.Start
}

func (o oldestRecords) updated(r DivergenceCheckResponse, log LogState) oldestRecords {
	asked := cmp.Or(r.LogAtRequest, &log)
	early := o.outdated || o.retention != asked.Retention || o.early && o.start == asked.Start
	o = oldestRecords{retention: asked.Retention, start: asked.Start, early: early}
	if r.FirstRetained != nil {
		o.from, o.to = *r.FirstRetained, log.Start
	}
	return o
}

// addTo makes the recovery from a step's failure fetch the older records too, so that the user need
// not recover twice.
func (o oldestRecords) addTo(s FollowerStep) FollowerStep {
	if f := s.Failure; f != nil && o.from < o.to {
		f.FromScratch, f.Text = true, f.Text+"; it also has older records, so all are copied again"
	}
	return s
}

// missingOldest counts the offsets below the local log start that the partition should have, and
// that the source still has.
func (f *Follower) missingOldest() int64 {
	return max(0, f.oldest.to-max(f.oldest.from, f.source.start))
}

// NeedsOldestRecordsCheck reports whether the log must be checked again, because it starts above
// the source's and the last check does not cover a change of its retention.
func (f *Follower) NeedsOldestRecordsCheck(log LogState) bool {
	return f.oldestUnverified(log) && f.IsLogVerified()
}

// oldestUnverified is like NeedsOldestRecordsCheck, but is also true while that check is in
// progress.
func (f *Follower) oldestUnverified(log LogState) bool {
	o := &f.oldest
	o.outdated = o.outdated || o.retention != log.Retention
	return f.source.start < log.Start && (o.outdated || o.early && o.start < log.Start)
}

// ExplainMissingOldestRecords describes Progress.MissingOldest to the user of the named mirror.
func ExplainMissingOldestRecords(p Progress, mirror string) string {
	return fmt.Sprintf("the mirror partition starts at offset %d, but the source still has %d earlier offsets that "+
		"are within this cluster's retention limits; run `kctl mirror recover %s` to copy the partition again",
		p.Start, p.MissingOldest, humanize.ShellQuote(mirror))
}
