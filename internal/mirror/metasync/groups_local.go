package metasync

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/mirror"
)

// This file reads a coordinator's own groups for a mirror: the position of each offset, and who
// wrote it. The controller keeps no list of the offsets that it has sent. It asks the coordinators
// in every round, so it also finds what the source removed while no controller was running.

// localGroup is a group of this cluster, with its offsets in the topics that exist.
type localGroup struct {
	id         string
	exists     bool
	share      bool
	inUse      bool            // the group has members
	subscribed map[string]bool // the topics with offsets; true if members consume the topic
	committed  []group.CommittedOffset
	pending    []group.CommittedOffset // in open transactions
	states     []share.PartitionOffset // the partitions for which a share group has a state
	offsets    map[group.TopicPartition]localOffset
}

type localOffset struct {
	mirror.LocalGroupOffset
	stored group.Offset // for a share group, only Offset and CommitTime are set
	// acknowledged indicates that a share group has already processed some records above its start
	// offset.
	acknowledged bool
}

// viewGroup copies what is needed of a group, without the offsets that loadOffsets adds. It runs
// under the coordinator's lock.
func viewGroup(g *group.Group) *localGroup {
	l := &localGroup{
		id: g.ID(), exists: g.State() != group.Dead, share: g.Type() == group.TypeShare, inUse: g.MemberCount() > 0,
		subscribed: map[string]bool{}, committed: g.Offsets(), states: coordinator.SharePartitions(g),
	}
	for _, o := range l.committed {
		l.subscribed[o.Topic] = l.inUse && g.Subscribed(o.Topic)
	}
	for _, p := range l.states {
		l.subscribed[p.Name] = l.inUse && g.Subscribed(p.Name)
	}
	return l
}

var errOtherType = errors.New("a share group and a group of another type have the same name")

// localGroupOf returns the local group with the name of one of the source's.
func (s *Service) localGroupOf(ctx context.Context, im *metadata.Image, name string, source *wire.PbSourceGroup,
) (l *localGroup, _ error) {
	if err := s.o.Groups.WithGroup(string(source.Id), func(g *group.Group) {
		l = viewGroup(g)
		l.pending = g.PendingTxnOffsets()
	}); err != nil {
		return nil, err
	}
	if l.exists && l.share != source.Share {
		return nil, errOtherType
	}
	return l, s.loadOffsets(ctx, im, name, l, setOf(source.CopiedTopics))
}

// loadOffsets fills in a group's offsets. copied has the topics in which the named mirror is known
// to have copied the group.
func (s *Service) loadOffsets(ctx context.Context, im *metadata.Image, name string, l *localGroup,
	copied map[string]bool,
) error {
	l.offsets = map[group.TopicPartition]localOffset{}
	term, _ := s.o.Groups.RetentionPolicy()
	for _, o := range l.committed {
		if t, _ := im.Topic(o.Topic); t == nil || !coordinator.OffsetBelongsToTopic(t, &o.Offset) {
			continue
		}
		at := group.Position{Offset: s.o.Groups.ResumeOffset(o.Partition, &o.Offset), LeaderEpoch: o.LeaderEpoch}
		at.Metadata = o.Metadata
		local := mirror.OffsetHistory{
			WrittenMillis: o.CommitTime, AdoptedMillis: adoptedMillis(im, name, o.Topic), ByMirror: o.Mirrored,
			CopiedBefore: copied[o.Topic], PastLostRecords: s.pointsPastLostRecords(im, name, o),
		}.Classify(at)
		local.NeedsRenewal = !term.KeepLongLived && s.o.Wall().UnixMilli()-o.CommitTime > s.o.Retention.Milliseconds()/2
		l.offsets[o.TopicPartition] = localOffset{LocalGroupOffset: local, stored: o.Offset}
	}
	if len(l.states) == 0 {
		return nil
	}
	starts, err := s.o.Groups.ShareStartOffsets(ctx, l.id, l.states)
	for _, start := range starts {
		// A reset stores no leader epoch, and the first read stores the partition's epoch, which is
		// above 0 in a mirror topic.
		local := mirror.OffsetHistory{
			WrittenMillis: start.Committed.UnixMilli(), AdoptedMillis: adoptedMillis(im, name, start.Topic),
			Unread: start.LeaderEpoch <= 0, CopiedBefore: copied[start.Topic],
		}.Classify(group.Position{Offset: start.Offset, LeaderEpoch: -1})
		l.offsets[group.TopicPartition{Topic: start.Topic, Partition: start.Partition}] = localOffset{
			LocalGroupOffset: local, acknowledged: start.Complete > 0,
			stored: group.Offset{Offset: start.Offset, CommitTime: start.Committed.UnixMilli()},
		}
	}
	return err
}

// adoptedMillis returns when the named mirror adopted a topic, or 0 if it did not.
func adoptedMillis(im *metadata.Image, name, topic string) int64 {
	if m, ok := metadata.MirrorsOf(im).Get(name); ok {
		if mt, ok := m.Topic(topic); ok {
			return mt.Adopted.Millis
		}
	}
	return 0
}

// wasRewound reports whether the named mirror has truncated a partition. The first truncation of a
// topic that it has created only marks the beginning of the log.
func wasRewound(im *metadata.Image, name string, t *metadata.Topic, partition int32) bool {
	p := &t.Partitions[partition]
	_, cut := mirror.TruncationOffset(p)
	return cut && name != noMirror && (p.Rewind.Previous != 0 || adoptedMillis(im, name, t.Name) != 0)
}

// pointsPastLostRecords reports whether a client has committed an offset after reading records that
// a recovery has since discarded. The commit's leader epoch reveals that, if this broker has a
// replica.
func (s *Service) pointsPastLostRecords(im *metadata.Image, name string, o group.CommittedOffset) bool {
	t := targetTopic(im, name, o.TopicPartition)
	if t == nil || name == noMirror || o.Mirrored {
		return false
	}
	if cut, ok := mirror.TruncationOffset(&t.Partitions[o.Partition]); !ok || cut == 0 || o.Offset.Offset <= cut {
		return false
	}
	if o.LeaderEpoch >= 0 {
		o.UnseenEpoch = o.LeaderEpoch + 1
	}
	return s.o.Groups.ResumeOffset(o.Partition, &o.Offset) < o.Offset.Offset
}

// listLocalGroups serves the controller's request for the groups of some partitions of
// __consumer_offsets.
func (s *Service) listLocalGroups(ctx context.Context, name string, partitions []int32) *wire.PbOffsetsCopied {
	failed := func(err error) *wire.PbOffsetsCopied {
		return &wire.PbOffsetsCopied{ListError: strings.ToValidUTF8(err.Error(), "?")}
	}
	var groups []*localGroup
	for _, p := range partitions {
		if err := s.o.Groups.EachGroupInPartition(p, func(g *group.Group) { groups = append(groups, viewGroup(g)) }); err != nil {
			return failed(err)
		}
	}
	a, im := &wire.PbOffsetsCopied{Listed: true}, s.o.Image()
	var adopted int64
	if m, ok := metadata.MirrorsOf(im).Get(name); ok {
		adopted = lastAdoptionMillis(m)
	}
	for _, l := range groups {
		out := &wire.PbLocalGroup{Id: []byte(l.id), Share: l.share, UsedHere: l.inUse}
		a.LocalGroups = append(a.LocalGroups, out)
		topics := slices.Collect(maps.Keys(l.subscribed))
		if !slices.ContainsFunc(topics, func(t string) bool { return isMirroring(im, name, t) }) {
			out.UsedHere = l.inUse || len(topics) > 0
			continue
		}
		if err := s.loadOffsets(ctx, im, name, l, nil); err != nil {
			return failed(err)
		}
		byTopic := map[string]*wire.PbLocalTopic{}
		for tp, o := range l.offsets {
			if !isMirroring(im, name, tp.Topic) { // a commit from before the adoption does not mean that the group is in use
				out.UsedHere = out.UsedHere || o.stored.CommitTime >= adopted
				continue
			}
			t := cmp.Or(byTopic[tp.Topic], &wire.PbLocalTopic{Name: tp.Topic})
			byTopic[tp.Topic], out.UsedHere = t, out.UsedHere || o.CommittedLocally()
			if !o.CommittedLocally() && targetTopic(im, name, tp) != nil {
				t.Managed = append(t.Managed, tp.Partition)
			}
		}
		out.Topics = slices.Collect(maps.Values(byTopic))
	}
	return a
}

// lastAdoptionMillis returns when a mirror last adopted a topic, or 0 if it never did.
func lastAdoptionMillis(m *metadata.Mirror) (last int64) {
	for mt := range m.Topics() {
		last = max(last, mt.Adopted.Millis)
	}
	return last
}

// isMirroring reports whether a local topic belongs to the named mirror, and its mirroring has not
// ended.
func isMirroring(im *metadata.Image, name, topic string) bool {
	t, ok := im.Topic(topic)
	if !ok {
		return false
	}
	m, mt, ok := metadata.MirrorsOf(im).ForTopic(t)
	return ok && m.Name == name && !mt.State.MirroringEnded()
}
