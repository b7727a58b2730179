package fetcher

import (
	"context"
	"math"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/mirror"
)

const (
	// searchTimeout bounds one search by timestamp, which may have to wait for the object store.
	searchTimeout = 5 * time.Second
	// assessInterval is how often a deletion that has not changed is assessed again, since its records
	// expire meanwhile.
	assessInterval = time.Minute
)

// trimAssessment records whether retention explains the records that the source has deleted and the
// local log still has. It requires a search of the local log, so the recorder computes it, and the
// partition caches it.
type trimAssessment struct {
	of deletion
	at time.Time
	// unexpired counts the offsets that the local retention would keep.
	unexpired int64
	// ignored indicates that the source's shorter retention has deleted the records. An adopted
	// topic that has kept a longer retention does not follow such a deletion.
	ignored bool
}

// deletion holds the inputs on which a trimAssessment depends.
type deletion struct {
	start, sourceStart int64
	local, source      mirror.Retention
}

// assessDeletion brings the partition's assessment up to date.
func (p *partition) assessDeletion(ctx context.Context, now time.Time, log mirror.LogState) {
	source, differs := mirror.SourceRetention(p.topic.view.Load().mirrored, log.Retention)
	p.mu.Lock()
	old, sourceStart := p.mu.assessed, max(p.mu.follower.SourceLogStart(), p.storedState().PendingStart)
	applies := p.logStartPolicy().AppliesTo(log)
	p.mu.Unlock()
	a := trimAssessment{of: deletion{log.Start, sourceStart, log.Retention, source}, at: now}
	if !applies || a.of == old.of && now.Sub(old.at) < assessInterval {
		return
	}
	firstSince := func(millis int64) int64 {
		ctx, cancel := context.WithTimeout(ctx, searchTimeout)
		defer cancel()
		at, found, err := p.local.OffsetForTime(ctx, millis, min(sourceStart, log.End), nil)
		switch {
		case err != nil: // no record is known to have expired
			return log.Start
		case !found:
			return math.MaxInt64
		}
		return at.Offset
	}
	a.unexpired = log.Retention.CountUnexpired(now, log, sourceStart, firstSince)
	a.ignored = differs && source.CountUnexpired(now, log, sourceStart, firstSince) == 0
	p.mu.Lock()
	p.mu.assessed = a
	p.mu.Unlock()
}

// deleteDelay returns the current time for timestamping a deletion, and the configured delete
// delay, which is not yet extended by cluster downtime.
func (p *partition) deleteDelay() (now time.Time, delay time.Duration) {
	o := &p.source.set.o
	if !p.topic.view.Load().mirrored.ApplyDeletions {
		delay = config.ResolveMirror(o.Replicas.ConfigLayers(o.Replicas.Image(), "")).DeleteDelay
	}
	return o.Wall(), delay
}

// logStartPolicy returns how the log start offset follows the source's, regardless of what has
// advanced the source's. It does not set the delay.
func (p *partition) logStartPolicy() mirror.LogStartPolicy {
	t := p.topic.view.Load().mirrored
	rules := mirror.LogStartPolicy{Follows: p.source.followsStart}
	if int(p.key.index) < len(t.Adopted.LogStarts) {
		rules.AdoptedAt = t.Adopted.LogStarts[p.key.index]
	}
	return rules
}

// assessedPolicyLocked returns logStartPolicy for the source's current log start offset. The local
// log start does not follow if the assessment ignores the deletion, or if the assessment is still
// outstanding and might ignore it.
func (p *partition) assessedPolicyLocked() mirror.LogStartPolicy {
	rules, a := p.logStartPolicy(), p.mu.assessed
	if len(p.topic.view.Load().mirrored.Adopted.Declined) > 0 {
		rules.Follows = rules.Follows && !a.ignored && a.of.sourceStart >= p.mu.follower.SourceLogStart()
	}
	return rules
}

// describePendingLocked adds the pending log start to a partition's progress.
func (p *partition) describePendingLocked(log mirror.LogState, out *mirror.Progress) {
	record, rules, a := p.storedState(), p.assessedPolicyLocked(), p.mu.assessed
	start := max(out.SourceStart, record.PendingStart)
	out.Unassessed = p.fetches && p.logStartPolicy().AppliesTo(log) && start > max(log.Start, a.of.sourceStart)
	if !rules.AppliesTo(log) || start <= log.Start {
		return
	}
	now, delay := p.deleteDelay()
	out.PendingStart, out.PendingDue = start, now.Add(delay)
	if record.PendingStart > log.Start {
		out.PendingDue = time.UnixMilli(record.PendingSinceMillis).Add(delay)
	}
	out.Unexpired = max(0, min(a.unexpired, min(start, log.End)-log.Start))
}
