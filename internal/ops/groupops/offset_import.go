package groupops

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// SavedOffset is a line of an export.
type SavedOffset struct {
	Group       string `json:"group"`
	Topic       string `json:"topic" required:"true"`
	Partition   int32  `json:"partition" required:"true"`
	Offset      int64  `json:"offset" required:"true"`
	LeaderEpoch int32  `json:"leader_epoch"`
	Metadata    string `json:"metadata"`
	Line        int    `json:"-"`
}

func (o SavedOffset) TopicPartition() ops.TopicPartition {
	return ops.TopicPartition{Topic: o.Topic, Partition: o.Partition}
}

// OffsetsFile holds saved offsets by group. Rows that name no group are under the key "".
type OffsetsFile map[string][]SavedOffset

// ForGroup returns the offsets to import for a group: its own rows if the file names the group, and
// otherwise all rows, which copies another group's offsets. Two different offsets for one partition
// are an error.
func (f OffsetsFile) ForGroup(group string) (map[ops.TopicPartition]SavedOffset, error) {
	sources := []string{"", group}
	if f[group] == nil {
		sources = slices.Sorted(maps.Keys(f))
	}
	out := map[ops.TopicPartition]SavedOffset{}
	for _, source := range sources {
		for _, r := range f[source] {
			if old, twice := out[r.TopicPartition()]; twice && old.Offset != r.Offset {
				return nil, operr.Invalidf("lines %d and %d specify conflicting offsets for group %s in %s: %d and %d",
					old.Line, r.Line, group, r.TopicPartition(), old.Offset,
					r.Offset)
			}
			out[r.TopicPartition()] = r
		}
	}
	return out, nil
}

// WarnOfOtherGroups warns of the rows that an import for these groups skips, since their group may
// be misspelt.
func (f OffsetsFile) WarnOfOtherGroups(c ops.Client, groups []string) {
	others := maps.Clone(f)
	delete(others, "")
	for _, group := range groups {
		if f[group] == nil {
			if len(others) > 0 {
				c.Warn("the offsets file has no rows for group %q, so the offsets of the file's other groups are "+
					"imported into this group", group)
			}
			return
		}
		delete(others, group)
	}
	for _, name := range slices.Sorted(maps.Keys(others)) {
		c.Warn("skipped %s for group %q, starting at line %d", humanize.Count(len(f[name]), "row"), name, f[name][0].Line)
	}
}

// PlanOffsetImport checks the groups' rows against the logs. It returns all rows, and an error for
// each that cannot be imported.
func PlanOffsetImport(ctx context.Context, c ops.Client, file OffsetsFile, groups []string) ([]OffsetChange, error) {
	topics := map[string]bool{}
	for _, rows := range file {
		for _, r := range rows {
			topics[r.Topic] = true
		}
	}
	logs, counts, err := reachableLogs(ctx, c, slices.Sorted(maps.Keys(topics)))
	if err != nil {
		return nil, err
	}
	var changes []OffsetChange
	var errs []error
	for _, group := range groups {
		rows, err := file.ForGroup(group)
		if err != nil {
			return nil, err
		}
		have, err := CommittedOffsets(ctx, c, group)
		if err != nil {
			return nil, err
		}
		if own := file[group]; len(have) == 0 && own != nil {
			c.Warn("group %q (line %d) has no offsets in this cluster, so it is either new or misspelled", group, own[0].Line)
		}
		for _, tp := range ops.SortedPartitions(rows) {
			m := newOffsetChange(group, tp, have, rows[tp].Offset)
			m.epoch, m.metadata, m.restored = rows[tp].LeaderEpoch, rows[tp].Metadata, true
			if g, ok := logs[tp]; ok {
				m = m.clampedTo(g)
			} else if tp.Partition < counts[tp.Topic] {
				m.Note = "not checked: the leader did not respond"
			} else {
				m.Status, m.Note = "failed", "no such topic or partition"
				errs = append(errs, operr.Wrap(fmt.Sprintf("line %d", rows[tp].Line), ops.MissingPartitionError(tp)))
			}
			changes = append(changes, m)
		}
	}
	return changes, operr.Wrap("nothing was changed", operr.Join(errs...))
}
