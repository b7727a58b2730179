package coordinator

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	measureTimeout    = 5 * time.Second // for the lag of one chunk of expired groups
	maxOffsetsInEvent = 20              // in the text of an event; the log has all
)

// RetentionPolicy returns the current policy for offset expiration, and the
// offsets.retention.minutes that is in effect.
func (c *Coordinator) RetentionPolicy() (group.RetentionPolicy, time.Duration) {
	im := c.set.Image()
	layers := c.set.ConfigLayers(im, "")
	const option = "offsets.retention.minutes"
	retention := layers.BrokerDuration(option)
	policy := group.RetentionPolicy{
		CutoffMs: c.cutoff(retention).UnixMilli(), CutoffFor: c.cutoff, KeepLongLived: !layers.IsSetOnAllBrokers(option),
	}
	if r := metadata.RestoreOf(im); r != nil {
		policy.RestoredMs = r.GroupsMillis
	}
	return policy, retention
}

// expireOffsetsLoop removes expired offsets every offsets.retention.check.interval.ms.
func (c *Coordinator) expireOffsetsLoop(ctx context.Context) {
	for timeutil.Sleep(ctx.Done(), c.conf.RetentionCheck) {
		for _, s := range *c.shards.Load() {
			if s != nil && ctx.Err() == nil {
				for some := range slices.Chunk(s.expireOffsets(ctx), expireChunk) {
					c.recordExpiries(ctx, some)
				}
			}
		}
	}
}

// expiry is a pending removal of a group's expired offsets. Its channel receives nil if the write
// has failed.
type expiry struct {
	group   string
	resp    chan group.Response
	evicted bool
}

// expireOffsets begins to remove the offsets whose retention has passed, except those that
// long-lived groups keep.
func (s *shard) expireOffsets(ctx context.Context) (begun []expiry) {
	policy, _ := s.c.RetentionPolicy()
	var evictions map[string]bool
	if policy.KeepLongLived {
		starts := s.logStartsPastRetention(ctx, policy)
		evictions = chooseEvictions(s.dormantGroups(policy, starts), maxDormantGroups)
		policy.OutOfLog = starts.isOutOfLog
	}
	s.decideForEachGroup(func(e *groupEntry, now group.ClockReading) group.Decision {
		s.mu.tickets++
		own, evicted := policy, evictions[e.ID()] && e.IsDormant(policy) // its consumers may just have returned
		if evicted {
			own.KeepLongLived = false
		}
		d := e.ExpireOffsets(now, s.mu.tickets, own)
		if d.Write != 0 {
			x := expiry{e.ID(), make(chan group.Response, 1), evicted}
			s.mu.calls[s.mu.tickets] = func(a group.Response, _ error) { x.resp <- a }
			begun = append(begun, x)
		}
		return d
	})
	return begun
}

// recordExpiries waits for the removals of expired offsets, and reports those that had unread
// records.
func (c *Coordinator) recordExpiries(ctx context.Context, begun []expiry) {
	var lags []Lag
	bounds := []int{0}
	for _, x := range begun {
		select {
		case a := <-x.resp:
			if expired, ok := a.(*group.ExpireResponse); ok {
				lags = append(lags, c.unmeasuredLags(expired.Offsets)...)
			}
		case <-ctx.Done():
		}
		bounds = append(bounds, len(lags))
	}
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	c.MeasureLags(ctx, lags)
	for i, x := range begun {
		c.recordExpiry(x, lags[bounds[i]:bounds[i+1]])
	}
}

// recordExpiry logs a group's expired offsets and records an event, so that a user can set them
// again.
func (c *Coordinator) recordExpiry(x expiry, lags []Lag) {
	id, cause := x.group, ""
	if x.evicted {
		cause = "; it was evicted because its partition of " + OffsetsTopic + " has too many dormant groups"
	}
	e := kctlmsg.Event{Kind: kctlmsg.EventKindBroker, Name: "offsets-expired", Subject: "group " + id, Group: id}
	var offsets []string
	records, known := int64(0), true
	for _, l := range lags {
		if l.Known && l.Position().UnreadCount() == 0 {
			continue
		}
		if known = known && l.Known; known {
			records += l.Position().UnreadCount()
		}
		if len(offsets) < maxOffsetsInEvent {
			e.Names = slices.Compact(append(e.Names, kctlmsg.EventResource{Type: int8(acl.Topic), Name: l.Topic}))
		}
		offsets = append(offsets, fmt.Sprintf("%s-%d at %d", l.Topic, l.Partition, l.Offset))
	}
	if len(offsets) == 0 {
		return
	}
	unread := "an unknown number of records"
	if known {
		unread = humanize.Count(records, "record")
	}
	c.logger.Warn("committed offsets of a group expired before the group had consumed all records", "group", id, "reason",
		unread+" left, in "+strings.Join(offsets, ", ")+cause)
	if more := len(offsets) - maxOffsetsInEvent; more > 0 {
		offsets = append(offsets[:maxOffsetsInEvent], fmt.Sprintf("and %d more in the broker's log", more))
	}
	e.Severity = "info"
	e.Text = fmt.Sprintf("offsets of group %s expired: it had %s to read, in %s%s", id, unread,
		strings.Join(offsets, ", "), cause)
	if c.record != nil {
		c.record(e)
	}
}
