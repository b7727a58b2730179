package extras

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol/private"
)

const (
	// A failed write of offsets is retried for about a second, because the very first write has to
	// wait until __consumer_offsets has been created here.
	writeTries = 10
	writePause = 100 * time.Millisecond
	// maxCallBytes is roughly the most that one call to a coordinator carries. It is far below the
	// size limit for messages between brokers.
	maxCallBytes = 1 << 20
)

// CopyGroups copies the offsets of all groups once.
func (c *Copier) CopyGroups(ctx context.Context, source *kgo.Client) error {
	_, err := c.copyGroups(ctx, source, nil)
	return err
}

// Finish copies group offsets, ACLs and quotas for the last time before the cut-over of some
// topics. All records of those topics must have been copied. If it returns notes or an error, the
// cut-over must wait and call Finish again.
func (c *Copier) Finish(ctx context.Context, source *kgo.Client, topics []string) ([]private.MirrorNote, error) {
	if len(topics) == 0 {
		return nil, c.CopyAccess(ctx, source)
	}
	if err := checkCoordinators(ctx, source); err != nil {
		return nil, err
	}
	// The offsets are read after the members have gone, so that they include the last commits.
	if waiting, err := c.Active(ctx, source, topics); len(waiting) > 0 || err != nil {
		return waiting, err
	}
	if waiting, err := c.copyGroups(ctx, source, topics); len(waiting) > 0 || err != nil {
		return capNotes(waiting), err
	}
	return nil, c.CopyAccess(ctx, source)
}

// copyGroups reads the groups' offsets at the source and sends them to the local coordinators. It
// covers cutoverTopics, or all topics that are being copied if that is nil. It returns a note for
// each group that a cut-over would have to wait for.
//
// Every round sends all offsets, and the coordinators skip those that they already have. So a
// failed write needs no bookkeeping: the next round repeats it. A group that cannot be read or
// written holds up no other group.
func (c *Copier) copyGroups(ctx context.Context, source *kgo.Client, cutoverTopics []string,
) (waiting []private.MirrorNote, _ error) {
	if err := c.groupsLock.Acquire(ctx); err != nil {
		return nil, err
	}
	defer c.groupsLock.Release()
	m, settings, err := c.mirror()
	if m == nil {
		return nil, err
	}
	q := groupQuery{filter: settings.Groups, topics: setOf(cutoverTopics), known: c.seen, stable: cutoverTopics != nil}
	for t := range m.Topics() {
		if cutoverTopics == nil && t.State.Fetches() {
			q.topics[t.Name] = true
		}
	}
	if len(q.topics) == 0 {
		return nil, nil
	}
	r := readGroups(ctx, source, q)
	report := r.report()
	var due []*sourceGroup
	for _, g := range r.groups {
		if g.err != nil {
			waiting = append(waiting, g.failure())
			continue
		}
		// A consumer that assigns partitions to itself is not a member of its group. Only a change of its
		// offsets shows that it is still running.
		if c.rememberOffsets(g, q.topics) {
			waiting = append(waiting, groupNotef(g.id, "has just committed offsets at the source"))
		}
		if len(g.offsets) > 0 {
			due = append(due, g)
		}
	}
	for i, result := range c.sendOffsets(ctx, m.Version, due) {
		note := groupNotef(due[i].id, "%s", result.Reason)
		if result.Outcome == wire.PbGroupCopied_DONE {
			c.clearChangedFlags(due[i])
		} else {
			waiting = append(waiting, note)
		}
		if result.Reason != "" {
			report.Skipped = append(report.Skipped, note)
		}
	}
	if cutoverTopics == nil {
		maps.DeleteFunc(c.seen, func(id string, _ *sourceGroup) bool { return !q.filter.Match(id) })
	}
	if cutoverTopics == nil || len(waiting) == 0 && r.err == nil {
		c.groups.Store(&report)
	}
	return waiting, r.err
}

// rememberOffsets stores a group's offsets in c.seen, and sets Changed on those that have changed
// since the coordinator last decided on them. It reports whether any offset is new or differs from
// the last read. The remembered offsets of topics that this round does not cover are kept.
func (c *Copier) rememberOffsets(g *sourceGroup, topics map[string]bool) (moved bool) {
	kept := *g
	kept.offsets = nil
	if old := c.seen[g.id]; old != nil {
		kept.offsets = old.offsets
	}
	for tp, o := range g.offsets {
		old, ok := kept.offsets[tp]
		moved = moved || !ok || old.Position != o.Position
		if ok {
			g.offsets[tp] = old.Next(o.Position)
		}
	}
	all := maps.Clone(g.offsets)
	for tp, o := range kept.offsets {
		if !topics[tp.Topic] {
			all[tp] = o
		}
	}
	kept.offsets, c.seen[g.id] = all, &kept
	if len(all) == 0 {
		delete(c.seen, g.id)
	}
	return moved
}

// clearChangedFlags clears Changed on a group's offsets, once its coordinator has written or
// skipped them.
func (c *Copier) clearChangedFlags(g *sourceGroup) {
	for tp, o := range g.offsets {
		o.Changed = false
		c.seen[g.id].offsets[tp] = o
	}
}

// sendOffsets sends each group's offsets to the group's local coordinator, and retries for a short
// time. It returns one result for each group, in the order of groups.
func (c *Copier) sendOffsets(ctx context.Context, version uint64, groups []*sourceGroup) []*wire.PbGroupCopied {
	results := make([]*wire.PbGroupCopied, len(groups))
	for try := 1; ; try++ {
		open := map[metadata.BrokerID][]int{}
		for i, g := range groups {
			if results[i].GetOutcome() == wire.PbGroupCopied_RETRY {
				to := c.coordinatorOf(g.id)
				open[to] = append(open[to], i)
			}
		}
		var calls sync.WaitGroup
		for to, at := range open {
			calls.Go(func() {
				asked := make([]*sourceGroup, len(at))
				for j, i := range at {
					asked[j] = groups[i]
				}
				for j, result := range c.sendOffsetsTo(ctx, to, version, asked) {
					results[at[j]] = result
				}
			})
		}
		calls.Wait()
		if try == writeTries || !slices.ContainsFunc(results, func(r *wire.PbGroupCopied) bool {
			return r.Outcome == wire.PbGroupCopied_RETRY
		}) {
			return results
		}
		if !tick.Sleep(ctx.Done(), writePause) {
			return results
		}
	}
}

func (c *Copier) coordinatorOf(id string) metadata.BrokerID {
	t, ok := c.o.Image().Topic(metadata.OffsetsTopic)
	if !ok {
		c.o.EnsureTopic()
		return metadata.NoBroker
	}
	return t.Partitions[group.PartitionFor(id, int32(len(t.Partitions)))].Leader
}

// sendOffsetsTo sends the offsets of groups to one coordinator, in as many calls as their size
// requires. It returns one result for each group.
func (c *Copier) sendOffsetsTo(ctx context.Context, to metadata.BrokerID, version uint64, groups []*sourceGroup,
) (results []*wire.PbGroupCopied) {
	for len(results) < len(groups) {
		q, size := &wire.PbCopyOffsets{Mirror: c.name, Version: version}, 0
		for next := len(results); next < len(groups) && size < maxCallBytes; next++ {
			g, bytes := groups[next].toProto()
			q.Groups, size = append(q.Groups, g), size+bytes
		}
		a, err := c.callCoordinator(ctx, to, q)
		if err != nil || len(a.Groups) != len(q.Groups) {
			failed := retryResult(cmp.Or(err, errors.New("the group's coordinator did not answer for it")))
			a = &wire.PbOffsetsCopied{Groups: slices.Repeat([]*wire.PbGroupCopied{failed}, len(q.Groups))}
		}
		results = append(results, a.Groups...)
	}
	return results
}

func (c *Copier) callCoordinator(ctx context.Context, to metadata.BrokerID, q *wire.PbCopyOffsets,
) (*wire.PbOffsetsCopied, error) {
	switch {
	case to == c.o.ID:
		return c.commitCopiedOffsets(ctx, q), nil
	case to == metadata.NoBroker || c.o.Link == nil:
		return nil, errors.New("it has no coordinator here, in the local cluster")
	}
	a, err := wire.CopyOffsets.Call(ctx, c.o.Link, to, q)
	if err != nil {
		return nil, fmt.Errorf("broker %d: %w", to, err)
	}
	return a, nil
}

// toProto returns the group as a message for its coordinator, and the message's approximate size.
func (g *sourceGroup) toProto() (_ *wire.PbSourceGroup, bytes int) {
	out := &wire.PbSourceGroup{Id: []byte(g.id), Share: g.kind == "share"}
	for _, tp := range slices.SortedFunc(maps.Keys(g.offsets), func(a, b group.TopicPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	}) {
		o := g.offsets[tp]
		out.Offsets = append(out.Offsets, &wire.PbSourceOffset{
			Topic: tp.Topic, Partition: tp.Partition, Offset: o.Offset, LeaderEpoch: o.LeaderEpoch,
			Metadata: []byte(o.Metadata), Changed: o.Changed,
		})
		bytes += len(tp.Topic) + len(o.Metadata) + 32
	}
	return out, bytes + len(g.id)
}
