package extras

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/mirror"
)

// This file is the controller's side of the offsets that this cluster has and the source lacks.
//
// That the source's answer has no offset proves nothing. It also leaves out, without an error, the
// offsets in a topic that the mirror's user may not describe, and those in a topic that was deleted
// by mistake, for which this cluster's copy is the rescue. So the group is read once more, between
// two answers of its coordinator that show the topic with its known id.
//
// If the source deletes a share group while the controller here changes, the group's start offsets
// can stay behind. The mirror's status then names the group.

// localGroups are this cluster's groups by id, as their coordinators list them for a mirror.
type localGroups map[string]*wire.PbLocalGroup

func (l localGroups) hasOffsets(id, topic string) bool {
	return slices.ContainsFunc(l[id].GetTopics(), func(t *wire.PbLocalTopic) bool { return t.Name == topic })
}

var errOldCoordinator = errors.New("it runs an earlier release, which cannot remove offsets; upgrade it")

// listLocal asks all coordinators for their groups. With an error, it returns those of the others.
func (c *Copier) listLocal(ctx context.Context, version uint64) (all localGroups, err error) {
	for try := 1; ; try++ {
		byLeader := map[metadata.BrokerID][]int32{}
		if t, ok := c.o.Image().Topic(metadata.OffsetsTopic); ok {
			for i := range t.Partitions {
				byLeader[t.Partitions[i].Leader] = append(byLeader[t.Partitions[i].Leader], int32(i))
			}
		}
		all, err = localGroups{}, nil
		for to, partitions := range byLeader {
			q := &wire.PbCopyOffsets{Mirror: c.name, Version: version, List: partitions}
			a, failure := c.callCoordinator(ctx, to, q)
			switch {
			case failure != nil:
				err = failure
			case a.ListError != "":
				err = fmt.Errorf("broker %d: %s", to, a.ListError)
			case !a.Listed:
				err = fmt.Errorf("broker %d: %w", to, errOldCoordinator)
			}
			for _, g := range a.GetLocalGroups() {
				all[string(g.Id)] = g
			}
		}
		if err == nil || errors.Is(err, errOldCoordinator) || try == writeTries || !tick.Sleep(ctx.Done(), writePause) {
			return all, err
		}
	}
}

// findLacking returns the local groups that have offsets for which the source supplies none. Each
// has the type that it has here, which differs from the source's if it was deleted there and its
// name was used again.
func (r *groupsRound) findLacking() (groups []*sourceGroup) {
	for _, id := range slices.Sorted(maps.Keys(r.local)) {
		g, supplied := unlistedGroup(id, r.local[id].Share), r.read.group(id)
		for _, t := range r.local[id].Topics {
			for _, p := range t.Managed {
				if tp := (group.TopicPartition{Topic: t.Name, Partition: p}); r.query.topics[t.Name] &&
					(supplied == nil || supplied.err != nil || supplied.isShare() != g.isShare() || !supplied.has(tp)) {
					g.lacking = append(g.lacking, &wire.PbLackingOffset{Topic: t.Name, Partition: p})
				}
			}
		}
		if len(g.lacking) > 0 {
			groups = append(groups, g)
		}
	}
	return groups
}

// followRemovals has the coordinators remove the offsets that the source has removed, and correct
// the others that it lacks. It reports whether there were any.
func (r *groupsRound) followRemovals(ctx context.Context) bool {
	groups := r.findLacking()
	asked := slices.DeleteFunc(slices.Clone(groups), func(g *sourceGroup) bool {
		read := r.read.group(g.id)
		return r.read.err != nil || read == nil || read.err != nil || g.isShare() && !r.read.offers.shareGroups
	})
	if err := r.confirmLacking(ctx, asked); err != nil {
		r.wait(notef("Offsets that the source may have removed stay here for now: %s.", err))
	}
	r.send(ctx, groups)
	return len(groups) > 0
}

// confirmLacking sets Confirmed on the offsets of the groups that the source provably lacks.
func (r *groupsRound) confirmLacking(ctx context.Context, groups []*sourceGroup) error {
	if len(groups) == 0 {
		return nil
	}
	brokers, topics := map[int32]bool{}, map[string]bool{}
	coordinators := kadm.NewClient(r.source).FindGroupCoordinators(ctx, idsOf(groups)...)
	for _, g := range groups {
		found, ok := coordinators[g.id]
		if !ok || found.Err != nil {
			return fmt.Errorf("find the coordinator of group %.200q: %w", g.id, cmp.Or(found.Err, errNoAnswer))
		}
		brokers[found.NodeID] = true
		for _, l := range g.lacking {
			topics[l.Topic] = true
		}
	}
	if err := r.keepShownTopics(ctx, brokers, topics); err != nil {
		return err
	}
	r.query.fetch(ctx, r.source, groups)
	if err := r.keepShownTopics(ctx, brokers, topics); err != nil {
		return err
	}
	var failure error
	for _, g := range groups {
		for _, l := range g.lacking {
			switch {
			case g.err != nil:
				failure = fmt.Errorf("read group %.200q: %w", g.id, g.err)
			case !topics[l.Topic]:
				failure = fmt.Errorf("topic %s was deleted there, or the mirror's user lacks Describe on it", l.Topic)
			case g.has(group.TopicPartition{Topic: l.Topic, Partition: l.Partition}):
				failure = fmt.Errorf("group %.200q has just committed offsets there", g.id)
			default:
				l.Confirmed, l.CopiedFromHere = true, r.copiedFromHere(g.id, l.Topic)
			}
		}
		clear(g.offsets) // the next round copies them
	}
	return failure
}

// keepShownTopics removes from topics those that one of the source's brokers does not show as the
// topic that is being copied.
func (r *groupsRound) keepShownTopics(ctx context.Context, brokers map[int32]bool, topics map[string]bool) error {
	for broker := range brokers {
		if len(topics) == 0 {
			return nil // a request without topics would ask for all
		}
		req := &kmsg.MetadataRequest{}
		for name := range topics {
			req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		}
		resp, err := req.RequestWith(ctx, r.source.Broker(int(broker)))
		if err != nil {
			return fmt.Errorf("check the source's topics: %w", err)
		}
		shown := map[string]bool{}
		for _, t := range resp.Topics {
			if t.Topic == nil || t.ErrorCode != 0 {
				continue
			}
			mt, ok := r.mirror.Topic(*t.Topic)
			shown[*t.Topic] = ok && !(&mirror.SourceTopic{ID: uuid.UUID(t.TopicID)}).Replaces(mt)
		}
		maps.DeleteFunc(topics, func(name string, _ bool) bool { return !shown[name] })
	}
	return nil
}
