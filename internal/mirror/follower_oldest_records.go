package mirror

import (
	"cmp"
	"fmt"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
)

// Fetches go on from the end of the local log, so a log that starts above the source's never gets
// the records below its start. That is right if the local retention has deleted them. It is a loss
// if this site had trimmed them by mistake before the topic was adopted, or if the retention has
// been raised since. So each check also asks the source for its first record that the local
// retention would keep. A copy that starts above that record is not complete.

// oldestRecords is what the last check has found about the records below the local log start.
type oldestRecords struct {
	from, to  int64     // the source has the offsets from from up to to, and the copy should have them
	retention Retention // of the local log, at the check
	start     int64     // likewise
	// A check right after a change of the retention is early: a deletion by the old one may follow.
	// It is outdated once the retention has changed, even if that has changed back.
	early, outdated bool
}

// RetentionCutoff returns the timestamp for CheckResponse.FirstRetained, if a check must ask for that offset.
// sourceStart is the log start that the source has just reported.
func RetentionCutoff(now time.Time, sourceStart int64, log LogState) (millis int64, ask bool) {
	millis, ask = log.Retention.RetainsSince(now, log)
	return millis, ask && sourceStart < log.Start
}

func (o oldestRecords) updated(r CheckResponse, log LogState) oldestRecords {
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
func (o oldestRecords) addTo(s Step) Step {
	if f := s.Failure; f != nil && o.from < o.to {
		f.FromScratch, f.Text = true, f.Text+"; it also has older records, so all are copied again"
	}
	return s
}

// missingOldest counts the offsets below the local log start that the copy should have, as far as the
// source still has them.
func (f *Follower) missingOldest() int64 {
	return max(0, f.oldest.to-max(f.oldest.from, f.source.start))
}

// OldestUnchecked reports whether the log must be checked again, because it starts above the
// source's and the last check does not cover a change of its retention.
func (f *Follower) OldestUnchecked(log LogState) bool { return f.oldestUnverified(log) && f.Verified() }

// oldestUnverified is OldestUnchecked, but also holds while that check is under way.
func (f *Follower) oldestUnverified(log LogState) bool {
	o := &f.oldest
	o.outdated = o.outdated || o.retention != log.Retention
	return f.source.start < log.Start && (o.outdated || o.early && o.start < log.Start)
}

// ExplainMissingOldest explains Progress.MissingOldest to the user of the named mirror.
func ExplainMissingOldest(p Progress, mirror string) string {
	return fmt.Sprintf("the mirror partition starts at offset %d, but the source still has %d earlier offsets that "+
		"are within this cluster's retention limits; run `kctl mirror recover %s` to copy the partition again",
		p.Start, p.MissingOldest, humanize.ShellQuote(mirror))
}
