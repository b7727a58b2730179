package verify

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A mirrored offset is always a few seconds old, so it never equals the source's offset of a group
// that keeps committing. It counts as correct once it has reached the offset that the source had in
// the first round. An offset that a client has committed in the destination may differ while the
// group has members there.

// offsetCheck compares the offsets of groups in the mirror's topics.
type offsetCheck struct {
	Job
	topics map[string]kctlmsg.MirrorTopic
	first  map[groupPartition]int64 // the source's offsets when they were first seen
	// heldByRecords means that a round has found a source offset beyond the records that a running
	// mirror has copied so far.
	heldByRecords bool
}

type groupPartition struct {
	group string
	ops.TopicPartition
}

func (p groupPartition) String() string {
	return fmt.Sprintf("group %.200q in %s", p.group, p.TopicPartition)
}

func (j Job) newOffsetCheck() *offsetCheck {
	topics := j.topicsByName()
	maps.DeleteFunc(topics, func(_ string, t kctlmsg.MirrorTopic) bool { return t.Deleted })
	return &offsetCheck{Job: j, topics: topics, first: map[groupPartition]int64{}}
}

func (c *offsetCheck) compare(ctx context.Context) (found []finding, _ error) {
	if !c.mirrorsGroups() {
		return nil, errNothingToCompare
	}
	// The destination is read first. In the other order, a mirrored offset could seem to be ahead.
	here, err := c.localGroups(ctx)
	if err != nil {
		return nil, err
	}
	source, err := c.readSource(ctx, here)
	if err != nil {
		return nil, err
	}
	var origins mirror.Origins
	if slices.ContainsFunc(c.Mirror.Topics, func(t kctlmsg.MirrorTopic) bool { return t.AdoptedAtMs != 0 }) {
		if origins, err = c.sourceOrigins(ctx); err != nil {
			return nil, err
		}
	}
	if source.Hidden {
		found = append(found, missingPermission("any groups that the source's ACLs hide", "Describe on all groups"))
	}
	names, named := slices.Collect(maps.Keys(here)), mirror.LiteralNames(c.Mirror.Settings[mirror.GroupsInclude])
	for _, g := range source.All {
		names = append(names, g.ID)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		what := fmt.Sprintf("the offsets of group %.200q", name)
		switch ours, theirs := here[name], source.Group(name); {
		case theirs.Denied():
			f := missingPermission(what, "Describe on the group")
			if slices.Contains(named, name) { // the mirror's settings name this group explicitly
				f.Kind = kctlmsg.MirrorFindingIncomplete
			}
			found = append(found, f)
		case theirs.Err != nil:
			found = append(found, failureFinding(what, operr.Wrap("the source", theirs.Err)))
		case ours.err != nil:
			found = append(found, failureFinding(what, ours.err))
		default:
			found = append(found, c.compareGroup(name, theirs, ours, origins)...)
		}
	}
	return found, nil
}

// readSource reads the source's groups. If an offset that the mirror manages in the destination is
// missing there, it has the source confirm the absence.
func (c *offsetCheck) readSource(ctx context.Context, here map[string]localGroup) (sourcecluster.GroupQueryResult, error) {
	q, managed, topics := c.groupQuery(), map[string][]group.TopicPartition{}, map[string]uuid.UUID{}
	for name, g := range here {
		for tp, lag := range g.offsets {
			if t, mirrored := c.topics[tp.Topic]; mirrored && !t.MirroringEnded() && !localOffset(lag, t).CommittedLocally() {
				q.Known[name] = sourcecluster.NewGroup(name, g.share)
				managed[name] = append(managed[name], group.TopicPartition(tp))
				topics[t.Name], _ = uuid.Parse(t.SourceID) // it is empty if the source has no ids
			}
		}
	}
	source, err := c.sourceGroups(ctx, q)
	if err != nil {
		return source, err
	}
	unconfirmed := slices.DeleteFunc(slices.Clone(source.All), func(g *sourcecluster.Group) bool {
		isMissing := func(tp group.TopicPartition) bool { return !g.Offset(tp).IsPresent() }
		return !q.CanConfirmAbsentOffsets(source, g) || !slices.ContainsFunc(managed[g.ID], isMissing)
	})
	err = c.askSource(ctx, func(ctx context.Context) (err error) {
		if !q.ListsAllByName() { // unlike mirroring, verification cannot trust the permission on a prefix
			source.Hidden, err = sourcecluster.HidesGroups(ctx, c.Source.Kafka)
		}
		return cmp.Or(err, q.ConfirmAbsentOffsets(ctx, c.Source.Kafka, unconfirmed, topics))
	})
	return source, err
}

func (c *offsetCheck) compareGroup(name string, source *sourcecluster.Group, here localGroup, origins mirror.Origins,
) (found []finding) {
	partitions := map[ops.TopicPartition]int64{}
	for tp := range source.Offsets {
		partitions[ops.TopicPartition(tp)] = 0
	}
	movedIn := map[string]bool{} // the topics in which a client has committed in the destination
	for tp, lag := range here.offsets {
		partitions[tp] = 0
		movedIn[tp.Topic] = movedIn[tp.Topic] || localOffset(lag, c.topics[tp.Topic]).CommittedLocally()
	}
	for _, tp := range ops.SortedPartitions(partitions) {
		topic, mirrored := c.topics[tp.Topic]
		if !mirrored {
			continue
		}
		o := offsetPair{at: groupPartition{name, tp}, topic: topic, sourceBusy: source.HasMembers(), inUse: here.hasMembers}
		o.atSource = source.Offset(group.TopicPartition(tp))
		o.source = o.atSource.Value().Offset
		if lag, isHere := here.offsets[tp]; isHere {
			o.local, o.end = localOffset(lag, topic), lag.End
		}
		if int(tp.Partition) < len(topic.Ends) {
			o.end = topic.Ends[tp.Partition]
		}
		o.movedHere = here.hasMembers || movedIn[tp.Topic]
		if _, seen := c.first[o.at]; o.atSource.IsPresent() && !seen {
			c.first[o.at] = o.source
		}
		o.first, o.readsAtSource, o.share = c.first[o.at], source.Topics[tp.Topic], here.share
		c.heldByRecords = c.heldByRecords || o.isBeyondMirrored() && !topic.MirroringEnded()
		copiedThere, _ := origins.Topic(tp.Topic)
		o.wasAtSource = slices.Contains(copiedThere.Groups, name)
		if f := o.evaluate(); f.Kind != "" {
			found = append(found, finding{f, o.at.String()})
		}
	}
	return found
}

// offsetPair is a group's offset in one partition, in both clusters.
type offsetPair struct {
	at    groupPartition
	share bool
	topic kctlmsg.MirrorTopic

	atSource      mirror.Fact[group.Position]
	source, first int64 // the source's offset now, and in the first round
	readsAtSource bool  // the group has offsets in the topic at the source
	sourceBusy    bool  // the group has members at the source
	wasAtSource   bool  // the source has once mirrored the group's offsets from the destination

	local     mirror.LocalGroupOffset
	end       int64 // the offset past which the mirror copies no group's offset; -1: unknown
	inUse     bool  // the group has members in the destination
	movedHere bool  // the group has members in the destination, or has committed there in this topic
}

func localOffset(lag kctlmsg.GroupLag, topic kctlmsg.MirrorTopic) mirror.LocalGroupOffset {
	return mirror.OffsetHistory{
		WrittenMillis: lag.CommittedMs, AdoptedMillis: topic.AdoptedAtMs, ByMirror: lag.Mirrored != nil && *lag.Mirrored,
		Unread: lag.Unread,
	}.Classify(group.Position{Offset: lag.Committed})
}

// evaluate returns the finding about the pair, or the zero value if there is none.
func (o offsetPair) evaluate() kctlmsg.MirrorFinding {
	here := o.local.Offset
	source := mirror.SourceGroupOffset{Offset: o.source}
	switch {
	case !o.local.Exists && o.topic.MirroringEnded():
		return o.finding(kctlmsg.MirrorFindingChanged, "")
	case !o.local.Exists:
		return o.finding(kctlmsg.MirrorFindingDiffers, "")
	case o.readsAtSource && !o.inUse && !o.topic.MirroringEnded() && mirror.WouldSkipRecords(source, o.local):
		return o.finding(kctlmsg.MirrorFindingDiffers, "; "+mirror.SkippedRecordsAdvice(o.at.group, o.at.Topic, o.share))
	case !o.atSource.IsPresent():
		return o.evaluateLocalOnly()
	case min(o.first, o.source) <= here && here <= max(o.first, o.source):
		return kctlmsg.MirrorFinding{}
	case o.isBeyondMirrored() && here >= o.end:
		return o.finding(kctlmsg.MirrorFindingIntended, "; the offset in this cluster is at the end of the copied records")
	case o.topic.MirroringEnded():
		return o.evaluateEnded()
	case !mirror.MayCommitOffset(source, o.local) || o.inUse && !mirror.WouldLosePosition(source, o.local):
		return o.finding(kctlmsg.MirrorFindingIntended,
			"; the group is in use in this cluster, so the mirror does not overwrite its offset")
	case here < o.source && (o.sourceBusy || o.first != o.source || o.isBeyondMirrored()):
		return o.finding(kctlmsg.MirrorFindingIncomplete, "; the mirror has not caught up")
	}
	return o.finding(kctlmsg.MirrorFindingDiffers, "")
}

func (o offsetPair) isBeyondMirrored() bool { return o.end >= 0 && o.source > o.end }

// evaluateLocalOnly evaluates an offset that the source does not have.
func (o offsetPair) evaluateLocalOnly() kctlmsg.MirrorFinding {
	unconfirmed := mirror.LocalOnlyOffset{Confirmed: true, CopiedFromHere: o.wasAtSource}
	switch {
	case o.topic.MirroringEnded():
		return kctlmsg.MirrorFinding{}
	case !unconfirmed.ShouldRemove(o.local, o.movedHere):
		return o.finding(kctlmsg.MirrorFindingIntended, "; the mirror does not delete this offset")
	case o.atSource.IsAbsent():
		return o.finding(kctlmsg.MirrorFindingDiffers, ", although the mirror should have deleted this offset")
	}
	return o.finding(kctlmsg.MirrorFindingIncomplete,
		"; cannot confirm that the source has no offset: "+o.atSource.Err().Error())
}

// evaluateEnded evaluates unequal offsets in a topic whose mirroring has ended. They are a
// difference only if no client has changed the offset in the destination, and the clients have not
// failed back to the source.
func (o offsetPair) evaluateEnded() kctlmsg.MirrorFinding {
	switch {
	case o.local.Offset > o.source:
		return kctlmsg.MirrorFinding{}
	case (o.local.Copied || o.local.Stale) && o.topic.State == kctlmsg.MirrorStateStopped:
		return o.finding(kctlmsg.MirrorFindingDiffers, "")
	}
	return o.finding(kctlmsg.MirrorFindingChanged, "")
}

// finding describes both offsets. why continues the sentence.
func (o offsetPair) finding(kind kctlmsg.MirrorFindingKind, why string) kctlmsg.MirrorFinding {
	offset := func(has bool, n int64) string {
		if has {
			return fmt.Sprint("offset ", n)
		}
		return "no offset"
	}
	return kind.NewFinding("%s has %s on the source and %s in this cluster%s",
		o.at, offset(o.atSource.IsPresent(), o.source), offset(o.local.Exists, o.local.Offset), why)
}
