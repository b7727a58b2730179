package groupops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeparse"
)

// OffsetChange is the change of a group's committed offset in one partition.
type OffsetChange struct {
	Group string
	ops.TopicPartition
	From     *int64
	To       int64
	End      int64 // the log end offset; 0 if unknown
	start    int64 // of the log
	epoch    int32 // leader epoch to commit; -1: unknown
	metadata string
	expected *int64 // a live reset fails if another offset is committed
	// restored means that this counts as a change even if the offset stays the same, because the
	// offset comes from a file or belongs to a share group.
	restored bool
	share    bool // the group is created as a share group if it does not exist
	Note     string
	Status   string
}

// Delta is To minus From, or nil if the group had no offset.
func (m OffsetChange) Delta() *int64 {
	if m.From == nil {
		return nil
	}
	d := m.To - *m.From
	return &d
}

// ReplayedRecords returns how many records the group will consume again.
func (m OffsetChange) ReplayedRecords() int64 { return max(0, *cmp.Or(m.From, &m.To)-m.To) }

// SkippedRecords returns how many records the group will not consume.
func (m OffsetChange) SkippedRecords() int64 { return max(0, m.To-*cmp.Or(m.From, &m.To)) }

// clampedTo limits the new offset to the range of the log.
func (m OffsetChange) clampedTo(g ops.LogRange) OffsetChange {
	m.start, m.End = g.Start, g.End
	switch {
	case m.To < g.Start:
		m.To, m.epoch, m.Note = g.Start, -1, fmt.Sprintf("%d is before the start offset", m.To)
	case m.To > g.End:
		m.To, m.epoch, m.Note = g.End, -1, fmt.Sprintf("%d is beyond the end offset", m.To)
	}
	return m
}

// MarkSucceeded sets the status, or "unchanged" if the offset stays the same.
func (m *OffsetChange) MarkSucceeded(status string) {
	m.Status = status
	if !m.restored && m.From != nil && *m.From == m.To {
		m.Status = "unchanged"
	}
}

// MarkAsShareGroup marks the changes as those of share groups, which matters for groups that do not
// exist yet.
func MarkAsShareGroup(changes []OffsetChange) {
	for i := range changes {
		changes[i].share = true
	}
}

// ResetRequest is a request to reset a group's offsets.
type ResetRequest struct {
	Group, Target string
	Copied        map[ops.TopicPartition]int64 // from a file or another group; replaces Target
	Only          map[string][]int32
	AllowNew      bool // include partitions without an offset
}

// selection returns the partitions to reset: r.Only, or else the partitions of r.Copied. An empty
// result stands for all of the group's topics.
func (r ResetRequest) selection(c ops.Client, have map[ops.TopicPartition]int64) map[string][]int32 {
	if len(r.Only) > 0 {
		return r.Only
	}
	only, leftOut := map[string][]int32{}, 0
	for tp := range r.Copied {
		if _, ok := have[tp]; ok || r.AllowNew {
			only[tp.Topic] = append(only[tp.Topic], tp.Partition)
		} else {
			leftOut++
		}
	}
	if leftOut > 0 {
		c.Warn(leftOutWarning, humanize.Count(leftOut, "partition"))
	}
	return only
}

// PlanReset finds the offsets that a group would get.
func PlanReset(ctx context.Context, c ops.Client, r ResetRequest) ([]OffsetChange, error) {
	have, err := CommittedOffsets(ctx, c, r.Group)
	if err != nil {
		return nil, err
	}
	logs, err := partitionsToReset(ctx, c, have, r.selection(c, have), r.AllowNew)
	if err != nil {
		return nil, err
	}
	to, explicit := r.Copied, true
	if to == nil {
		if to, explicit, err = resetTargets(ctx, c, r.Target, have, logs); err != nil {
			return nil, err
		}
	}
	var changes []OffsetChange
	for _, g := range logs {
		if want, ok := to[g.TopicPartition]; ok {
			changes = append(changes, newOffsetChange(r.Group, g.TopicPartition, have, want).clampedTo(g))
		} else if !explicit {
			return nil, &operr.Error{
				Kind: operr.KindPrecondition, Text: fmt.Sprintf("the group has no committed offset for %s, so a relative "+
					"offset cannot be applied", g),
			}
		}
	}
	warnOfRedelivery(ctx, c, r.Group, changes)
	return changes, nil
}

const leftOutWarning = "skipped %s in which the group has no committed offset; use --allow-new-topics to include them"

// NewOffsetChange returns a change to an offset that was planned earlier.
func NewOffsetChange(group string, tp ops.TopicPartition, offset int64) OffsetChange {
	return newOffsetChange(group, tp, nil, offset)
}

func newOffsetChange(group string, tp ops.TopicPartition, have map[ops.TopicPartition]int64, to int64) OffsetChange {
	m := OffsetChange{Group: group, TopicPartition: tp, To: to, epoch: -1, Status: "skipped"}
	if o, ok := have[tp]; ok {
		m.From = &o
	}
	return m
}

// partitionsToReset returns the partitions that a reset covers.
func partitionsToReset(ctx context.Context, c ops.Client, have map[ops.TopicPartition]int64, only map[string][]int32,
	allowNew bool,
) ([]ops.LogRange, error) {
	topics := slices.Sorted(maps.Keys(only))
	if len(only) == 0 {
		known := map[string]bool{}
		for tp := range have {
			known[tp.Topic] = true
		}
		topics = slices.Sorted(maps.Keys(known))
	}
	if len(topics) == 0 {
		return nil, noOffsetsError(operr.KindNotFound)
	}
	logs, err := c.LogRanges(ctx, topics, kgo.ReadUncommitted())
	if err != nil {
		return nil, err
	}
	var out []ops.LogRange
	for _, g := range logs {
		if wanted := only[g.Topic]; len(wanted) > 0 && !slices.Contains(wanted, g.Partition) {
			continue
		}
		if _, ok := have[g.TopicPartition]; !ok && !allowNew {
			if len(only) == 0 {
				continue
			}
			if len(have) == 0 {
				return nil, noOffsetsError(operr.KindPrecondition)
			}
			return nil, &operr.Error{
				Kind: operr.KindPrecondition, Text: fmt.Sprintf("the group has no committed offset for %s", g),
				Advice: "add --allow-new-topics to set an offset for this partition anyway",
			}
		}
		out = append(out, g)
	}
	if len(only) == 0 && len(out) < len(logs) {
		c.Warn(leftOutWarning, humanize.Count(len(logs)-len(out), "partition"))
	}
	for topic, wanted := range only {
		for _, p := range wanted {
			if !slices.ContainsFunc(out, func(g ops.LogRange) bool { return g.Topic == topic && g.Partition == p }) {
				return nil, &operr.Error{Kind: operr.KindNotFound, Text: fmt.Sprintf("topic %s has no partition %d", topic, p)}
			}
		}
	}
	return out, nil
}

func noOffsetsError(kind operr.Kind) error {
	return &operr.Error{
		Kind: kind, Text: "the group has no committed offsets",
		Advice: "check the group name with `kctl group list`; for a new group, specify --topic and --allow-new-topics",
	}
}

// resetTargets turns a target into offsets. The result explicit is true if the target names
// partitions; the other partitions then keep their offsets.
func resetTargets(ctx context.Context, c ops.Client, target string, have map[ops.TopicPartition]int64,
	logs []ops.LogRange,
) (to map[ops.TopicPartition]int64, explicit bool, err error) {
	switch {
	case target == "current":
		return have, true, nil
	case target == "":
		return nil, false, ErrInvalidResetTarget
	case target[0] == '+' || target[0] == '-' && !ops.IsTimePosition(target):
		by, err := strconv.ParseInt(target, 10, 64)
		if err != nil {
			return nil, false, ErrInvalidResetTarget
		}
		to = map[ops.TopicPartition]int64{}
		for tp, o := range have {
			to[tp] = ops.ShiftOffset(o, by)
		}
		return to, false, nil
	}
	p, err := ops.ParsePosition(target)
	if err != nil && ops.IsTimePosition(target) {
		return nil, false, err // err explains what is wrong with the time
	} else if err != nil {
		return nil, false, ErrInvalidResetTarget
	}
	if at, err := timeparse.Time(target, c.Now()); ops.IsTimePosition(target) && err == nil && at.After(c.Now()) {
		hint := ""
		if timeparse.HasNoZone(target) {
			hint = "; times without a time zone are interpreted as UTC"
		}
		c.Warn("%s is in the future, so the group will skip its backlog%s", target, hint)
	}
	to, err = c.ResolvePosition(ctx, p, logs)
	return to, p.Kind == ops.PositionPerPartition, err
}

// ErrInvalidResetTarget means that a target does not follow ResetTargetSyntax.
var ErrInvalidResetTarget = operr.Invalidf("expected %s", ResetTargetSyntax)

// ResetTargetSyntax lists the forms of ResetRequest.Target. For the last two forms, the caller
// reads the offsets itself and puts them into ResetRequest.Copied.
const ResetTargetSyntax = "start, end, OFFSET, a time (-1h, 2026-01-31T14:00Z or @MILLISECONDS), " +
	"+N or -N (relative to the current offset), current, P:OFFSET,P:OFFSET, group:OTHER, file:FILE"
