package metasync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/mirror"
)

// This file is the coordinator's side of handling local-only offsets, which the source does not
// have. The controller reports what the source has confirmed. The coordinator examines each offset
// again, and then removes it, rewinds it to the offset at which the log was truncated, or keeps it.

// errPastTruncation blocks a cutover. The group's offset must be rewound, but its members prevent
// that.
var errPastTruncation = errors.New("has active members in this cluster and would skip records, because a mirror recovery " +
	"truncated the log below its offset; stop its members in this cluster")

// truncatedOffset is an offset from before the adoption, in a log that has since been truncated.
type truncatedOffset struct {
	group.TopicPartition
	localOffset
	truncatedAt int64
}

// planLocalOnly decides what to do with the offsets of a group that the source does not return.
func (g *groupSync) planLocalOnly(im *metadata.Image, name string, localOnly []*wire.PbLackingOffset) {
	movedHere := map[string]bool{}
	for tp, o := range g.local.offsets {
		movedHere[tp.Topic] = movedHere[tp.Topic] || o.CommittedLocally()
	}
	for _, l := range localOnly {
		tp := group.TopicPartition{Topic: l.Topic, Partition: l.Partition}
		t, o := targetTopic(im, name, tp), g.local.offsets[tp]
		if t == nil || !o.Exists {
			continue
		}
		if (mirror.LocalOnlyOffset{Confirmed: l.Confirmed, CopiedFromHere: l.CopiedFromHere}).
			ShouldRemove(o.LocalGroupOffset, movedHere[tp.Topic]) {
			// Members that consume the topic from a copied offset have chosen to continue from
			// there.
			if !g.local.inUse {
				g.gone = append(g.gone, group.CommittedOffset{TopicPartition: tp, Offset: o.stored})
			} else if !o.Copied || !g.local.subscribed[tp.Topic] {
				g.blockedByMembers(im, name, t, o.LocalGroupOffset, errPositionLost)
			}
			continue
		}
		at := o.stored.Offset
		if cut, ok := mirror.TruncationOffset(&t.Partitions[tp.Partition]); ok && o.Stale && !g.local.inUse {
			at = min(at, cut)
			if at == cut || o.acknowledged {
				g.rewind = append(g.rewind, truncatedOffset{tp, o, cut})
			}
		} else if ok && o.Stale && at > cut {
			g.blockedByMembers(im, name, t, o.LocalGroupOffset, errPastTruncation)
		}
		if o.Stale || o.Unread && !o.Copied && l.Confirmed {
			g.note = cmp.Or(g.note, retainedOffsetNote(tp, o, at))
		}
	}
}

// retainedOffsetNote returns the note about a local-only offset that is kept. at is its new value.
func retainedOffsetNote(tp group.TopicPartition, o localOffset, at int64) string {
	if o.Stale {
		return fmt.Sprintf("has no offset for %s-%d on the source and will resume at %d, the lower of its previous "+
			"offset in this cluster and the log's truncation offset", tp.Topic, tp.Partition, at)
	}
	return fmt.Sprintf("has no start offset for %s-%d on the source and keeps offset %d in this cluster, because the "+
		"mirror cannot determine whether it copied that offset; if the offset was deleted on the source, delete it "+
		"in this cluster too", tp.Topic, tp.Partition, at)
}

// applyLocalOnly carries out what planLocalOnly has decided.
func (s *Service) applyLocalOnly(ctx context.Context, name string, g *groupSync, logs ranges) (missing error) {
	im := s.o.Image()
	var moved []group.OffsetToCommit
	for _, c := range g.rewind {
		t := targetTopic(im, name, c.TopicPartition)
		log, known := logs[c.TopicPartition]
		at := mirror.OffsetAfterTruncation(c.stored.Offset, c.truncatedAt, log.Start)
		if !known {
			missing = noLeaderError(c.TopicPartition)
		} else if t != nil && (at != c.stored.Offset || c.acknowledged) {
			// The commit keeps its time, so the offset still counts as one from before the
			// adoption.
			moved = append(moved, group.OffsetToCommit{
				Topic: c.Topic, TopicID: t.ID, Partition: c.Partition, Offset: at, LeaderEpoch: -1,
				Metadata: c.Metadata, CommitTime: c.stored.CommitTime,
			})
		}
	}
	if err := s.writeOffsets(ctx, g, moved); err != nil {
		return err
	}
	gone := slices.DeleteFunc(g.gone, func(o group.CommittedOffset) bool {
		return targetTopic(im, name, o.TopicPartition) == nil
	})
	switch {
	case len(gone) == 0:
		return missing
	case g.share:
		return cmp.Or(s.dropShareStates(ctx, g.local, gone), missing)
	}
	return cmp.Or(s.callGroup(ctx, g.id, &group.DropOffsetsRequest{Offsets: gone}), missing)
}

// dropShareStates removes start offsets of a share group, and the group together with its last one.
func (s *Service) dropShareStates(ctx context.Context, l *localGroup, gone []group.CommittedOffset) error {
	isGone, stays := map[group.TopicPartition]bool{}, map[string]bool{}
	for _, o := range gone {
		isGone[o.TopicPartition] = true
	}
	for tp := range l.offsets {
		if !isGone[tp] {
			stays[tp.Topic] = true
		}
	}
	if len(stays) == 0 {
		return s.o.Share.DeleteGroup(ctx, l.id)
	}
	var topics []string
	var unset []share.PartitionOffset // a share group's state is deleted only for a whole topic
	for _, p := range l.states {
		switch {
		case !isGone[group.TopicPartition{Topic: p.Name, Partition: p.Partition}]:
		case stays[p.Name]:
			p.Offset = share.NoStartOffset
			unset = append(unset, p)
		default:
			topics = append(topics, p.Name)
		}
	}
	if _, err := s.o.Share.DeleteOffsets(ctx, l.id, topics); err != nil || len(unset) == 0 {
		return err
	}
	return s.o.Share.ResetStartOffsets(ctx, l.id, unset)
}
