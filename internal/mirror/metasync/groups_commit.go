package metasync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file is the local group coordinator's side of offset syncing. The coordinator receives the
// source's offsets from the controller, compares them with those of its groups, asks the partition
// leaders for their high watermarks, and commits. The controller does not make this decision,
// because only the coordinator knows whether a group has members or has committed locally. The
// coordinator uses its own metadata to determine whether a topic is still being mirrored, so a call
// that arrives after a cutover writes nothing. It reports a group as done only once the group's
// offsets have been synced to disk.

const (
	// maxCommits is the most groups whose offsets are committed at the same time.
	maxCommits  = 64
	syncTimeout = 10 * time.Second
)

// API returns the handler with which a coordinator receives offsets from the controller on the
// cluster port.
func (s *Service) API() protocol.API {
	return wire.MirrorGroupOffsetsRPC.Handler(func(c *protocol.Call, q *wire.PbCopyOffsets) {
		wire.MirrorGroupOffsetsRPC.Reply(c, s.commitCopiedOffsets(c.Ctx(), q))
	})
}

// groupSync is the state of copying one group's offsets, during one call from the controller.
type groupSync struct {
	id     string
	share  bool
	local  *localGroup
	due    []offsetUpdate          // the offsets that may have to be written
	gone   []group.CommittedOffset // the offsets to remove
	rewind []truncatedOffset       // the offsets that may have to be rewound
	note   string                  // for the status, about a local offset that differs from the source's and is kept
	cause  kctlmsg.Cause           // of the note
	err    error
}

type offsetUpdate struct {
	group.TopicPartition
	source mirror.SourceGroupOffset
	local  mirror.LocalGroupOffset
}

// errInUse indicates that the group's consumers have already migrated to this cluster. It does not
// block a cutover.
var errInUse = errors.New("has active members in this cluster, so its offsets are not copied")

// errPositionLost blocks a cutover. The group has local members, so its offsets in the topic that
// is being cut over cannot be copied, and after the cutover they never would be.
var errPositionLost = errors.New("it has active members in this cluster, and would not resume from its position on the source")

// These errors prevent a mirror from being caught up, because after a failover the group would
// resume from outdated offsets. A site that comes back online keeps its old group members and
// transactions until they expire.
var (
	errOldMembers = errors.New("its offsets cannot be updated while it has members in this cluster; stop those " +
		"consumers and wait for their sessions to expire, or add the group to groups.exclude")
	errOldTxn = errors.New("it has pending offsets in a transaction that has been open since before mirroring " +
		"resumed; wait for the transaction to time out, or find it with `kctl txn list` and abort it with " +
		"`kctl txn abort`")
)

// blockedByMembers records that the group's members prevent its offset o in t from being corrected.
// atCutover is the error to report if a cutover of t is in progress.
func (g *groupSync) blockedByMembers(im *metadata.Image, name string, t *metadata.Topic, o mirror.LocalGroupOffset,
	atCutover error,
) {
	if isStopping(im, t) {
		g.err = atCutover
	} else if o.Stale || adoptedMillis(im, name, t.Name) != 0 {
		g.err = errOldMembers
	}
}

// commitCopiedOffsets serves one call from the controller, and returns a result for each group in
// it.
func (s *Service) commitCopiedOffsets(ctx context.Context, q *wire.PbCopyOffsets) *wire.PbOffsetsCopied {
	if mirrorOrRestoreVersion(s.o.Image(), q.Mirror) < max(q.Version, 1) {
		behind := errors.New("the group coordinator in this cluster has not applied the latest metadata")
		return &wire.PbOffsetsCopied{
			Groups: slices.Repeat([]*wire.PbGroupCopied{retryResult(behind)}, len(q.Groups)), ListError: behind.Error(),
		}
	}
	if len(q.List) > 0 {
		return s.listLocalGroups(ctx, q.Mirror, q.List)
	}
	groupSyncs := make([]*groupSync, len(q.Groups))
	for i, g := range q.Groups {
		groupSyncs[i] = s.findOffsetsToWrite(ctx, q.Mirror, g)
	}
	logs := s.offsetRanges(ctx, groupSyncs)
	tasks.RunParallel(maxCommits, len(groupSyncs), func(i int) {
		if g := groupSyncs[i]; g.err == nil && len(g.due) > 0 {
			g.err = s.commitGroupOffsets(ctx, q.Mirror, g, logs)
		} else if g.err == nil {
			g.err = s.applyLocalOnly(ctx, q.Mirror, g, logs)
		}
	})
	s.awaitSynced(ctx, groupSyncs)
	a := &wire.PbOffsetsCopied{}
	for _, g := range groupSyncs {
		result := g.result(q.Mirror)
		result.KnowsLacking = true
		a.Groups = append(a.Groups, result)
	}
	return a
}

// awaitSynced waits until the groups' offsets have been synced to disk, and sets an error on the
// groups for which that fails. After a cutover, an offset that is lost in a power loss would never
// be copied again. It also covers groups with nothing to write, because an earlier call may have
// written their offsets and then failed to sync them.
func (s *Service) awaitSynced(ctx context.Context, groupSyncs []*groupSync) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	byPartition := map[int32][]*groupSync{}
	for _, g := range groupSyncs {
		if g.err == nil {
			p := group.PartitionFor(g.id, max(1, s.o.Groups.PartitionCount()))
			byPartition[p] = append(byPartition[p], g)
		}
	}
	var syncs sync.WaitGroup
	for partition, groups := range byPartition {
		syncs.Go(func() {
			err := s.syncOffsets(ctx, partition)
			for _, g := range groups {
				g.err = err
			}
		})
	}
	syncs.Wait()
}

func (s *Service) syncOffsets(ctx context.Context, partition int32) error {
	part, err := s.o.Replicas.Get(metadata.OffsetsTopic, partition)
	if err != nil {
		return err
	}
	ends, err := part.ConfirmedOffsetBounds(-1)
	if err != nil {
		return err
	}
	return part.WaitDurable(ctx, ends.Epoch, ends.HighWatermark)
}

// targetTopic returns the local topic for an offset of the named mirror, or nil if the offset must
// not be copied. That includes a failed partition: its records are no longer the source's, so the
// source's offsets mean nothing in it.
func targetTopic(im *metadata.Image, name string, tp group.TopicPartition) *metadata.Topic {
	t, ok := im.Topic(tp.Topic)
	if !ok || tp.Partition < 0 || int(tp.Partition) >= len(t.Partitions) {
		return nil
	}
	if name == noMirror {
		return topicIfRestoring(im, t)
	}
	m, mt, ok := metadata.MirrorsOf(im).ForTopic(t)
	if !ok || m.Name != name || !mt.State.IsFetching() || mt.Partition(tp.Partition).Cause != 0 {
		return nil
	}
	return t
}

// isStopping reports whether a cutover of the topic is in progress.
func isStopping(im *metadata.Image, t *metadata.Topic) bool {
	_, mt, mirrored := metadata.MirrorsOf(im).ForTopic(t)
	return mirrored && mt.State == metadata.MirrorStateStopping
}

// findOffsetsToWrite finds the offsets of one group that may have to be written, or why none can
// be.
func (s *Service) findOffsetsToWrite(ctx context.Context, name string, source *wire.PbSourceGroup) *groupSync {
	g, im := &groupSync{id: string(source.Id), share: source.Share}, s.o.Image()
	if g.local, g.err = s.localGroupOf(ctx, im, name, source); g.err != nil {
		return g
	}
	if g.local.inUse && len(source.Offsets) > 0 {
		g.err = errInUse
	}
	g.planLocalOnly(im, name, source.Lacking)
	supplied, topics := map[group.TopicPartition]mirror.SourceGroupOffset{}, map[string]bool{}
	for _, o := range source.Offsets {
		c := offsetUpdate{Topic: o.Topic, Partition: o.Partition}
		c.source.Position = group.Position{Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: string(o.Metadata)}
		c.source.Changed, c.local = o.Changed, g.local.offsets[c.TopicPartition].LocalGroupOffset
		t := targetTopic(im, name, c.TopicPartition)
		c.local.Rewound = t != nil && wasRewound(im, name, t, c.Partition)
		switch {
		case t == nil:
		case g.local.inUse:
			if mirror.WouldLosePosition(c.source, c.local) {
				g.blockedByMembers(im, name, t, c.local, errPositionLost)
			}
		case mirror.MayCommitOffset(c.source, c.local):
			g.due = append(g.due, c)
		}
		supplied[c.TopicPartition], topics[c.Topic] = c.source, true
	}
	for _, o := range g.local.pending {
		if targetTopic(im, name, o.TopicPartition) != nil && o.CommitTime < adoptedMillis(im, name, o.Topic) {
			g.err = errOldTxn
		}
	}
	for _, tp := range sortedPartitions(g.local.offsets) {
		local := g.local.offsets[tp]
		if topics[tp.Topic] && targetTopic(im, name, tp) != nil && mirror.WouldSkipRecords(supplied[tp], local.LocalGroupOffset) {
			g.cause = kctlmsg.CauseGroupSkipsRecords
			g.note = fmt.Sprintf("has committed here and stays at offset %d of %s-%d, which is ahead of its offset "+
				"%d on the source", local.Offset, tp.Topic, tp.Partition, supplied[tp].Offset)
			if name != noMirror {
				g.note += "; " + mirror.SkippedRecordsAdvice(g.id, tp.Topic, g.share)
			}
			break
		}
	}
	return g
}

type ranges map[group.TopicPartition]mirror.OffsetRange

// offsetRanges asks the local leaders for the log start offset and the high watermark of each
// partition with an offset to write. It omits the partitions whose leaders did not respond.
func (s *Service) offsetRanges(ctx context.Context, groupSyncs []*groupSync) ranges {
	var asked []coordinator.Lag
	seen := map[group.TopicPartition]bool{}
	// Each partition is queried once. The offset in the query is beyond the end of any log, so that
	// the leader need not read a record to respond.
	ask := func(tp group.TopicPartition) {
		if !seen[tp] {
			at := coordinator.LagQuery{Topic: tp.Topic, Partition: tp.Partition, Offset: math.MaxInt64}
			asked, seen[tp] = append(asked, coordinator.Lag{LagQuery: at}), true
		}
	}
	for _, g := range groupSyncs {
		for _, c := range g.due {
			ask(c.TopicPartition)
		}
		for _, c := range g.rewind {
			ask(c.TopicPartition)
		}
	}
	s.o.Groups.MeasureLags(ctx, asked)
	logs := ranges{}
	for _, l := range asked {
		if l.Known && l.Start != nil {
			tp := group.TopicPartition{Topic: l.Topic, Partition: l.Partition}
			logs[tp] = mirror.OffsetRange{Start: *l.Start, HighWatermark: l.End}
		}
	}
	return logs
}

// commitGroupOffsets commits a group's offsets in the partitions that logs contains. If one of the
// group's partitions is missing from logs, it commits the others and then returns an error.
func (s *Service) commitGroupOffsets(ctx context.Context, name string, g *groupSync, logs ranges) (missing error) {
	im := s.o.Image()
	var offsets []group.OffsetToCommit
	for _, c := range g.due {
		t := targetTopic(im, name, c.TopicPartition)
		if t == nil {
			continue
		}
		log, known := logs[c.TopicPartition]
		if !known {
			missing = noLeaderError(c.TopicPartition)
			continue
		}
		log.LeaderEpoch = int32(t.Partitions[c.Partition].LeaderEpoch)
		if p, write := mirror.ChooseOffsetToCommit(c.source, c.local, log); write {
			offsets = append(offsets, group.OffsetToCommit{
				Topic: c.Topic, TopicID: t.ID, Partition: c.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch,
				Metadata: p.Metadata, Mirrored: true,
			})
		}
	}
	return cmp.Or(s.writeOffsets(ctx, g, offsets), missing)
}

func noLeaderError(tp group.TopicPartition) error {
	return fmt.Errorf("the leader of %s-%d did not respond", tp.Topic, tp.Partition)
}

// writeOffsets commits offsets without being a member of the group, as an admin tool does. The
// group rejects such a commit once it has a member.
func (s *Service) writeOffsets(ctx context.Context, g *groupSync, offsets []group.OffsetToCommit) error {
	switch {
	case len(offsets) == 0:
		return nil
	case g.share:
		return s.resetShare(ctx, g.id, offsets)
	}
	return s.callGroup(ctx, g.id, &group.CommitRequest{Generation: -1, Retention: -1, Offsets: offsets})
}

func (s *Service) callGroup(ctx context.Context, id string, request group.Request) error {
	done := make(chan error, 1)
	s.o.Groups.Call(id, request, func(a group.Response, err error) {
		if resp, ok := a.(*group.CommitResponse); ok && err == nil {
			err = cmp.Or(resp.Errs...)
		}
		done <- err
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Service) resetShare(ctx context.Context, id string, offsets []group.OffsetToCommit) error {
	var positions []share.PartitionOffset
	for _, o := range offsets {
		at := share.TopicPartition{Topic: o.TopicID, Partition: o.Partition}
		positions = append(positions, share.PartitionOffset{Name: o.Topic, TopicPartition: at, Offset: o.Offset})
	}
	return s.o.Share.ResetStartOffsets(ctx, id, positions)
}

// result returns the group's outcome for the controller. Its Reason is the end of a sentence that
// begins with the group's name. name is the mirror's name, or noMirror.
func (g *groupSync) result(name string) *wire.PbGroupCopied {
	rejected := func(advice string, err error) *wire.PbGroupCopied {
		reason := fmt.Sprintf("is not copied: %s", err)
		if name != noMirror {
			reason += fmt.Sprintf("; %s, or add the group to groups.exclude", advice)
		}
		return &wire.PbGroupCopied{Outcome: wire.PbGroupCopied_REFUSED, Reason: strings.ToValidUTF8(reason, "?")}
	}
	is := func(errs ...error) bool {
		return slices.ContainsFunc(errs, func(err error) bool { return errors.Is(g.err, err) })
	}
	switch {
	case g.err == nil:
		return &wire.PbGroupCopied{Outcome: wire.PbGroupCopied_DONE, Reason: g.note, Cause: string(g.cause)}
	// If a member has joined in the meantime, a mirror retries, to check whether the group would
	// lose its position.
	case is(errInUse), name == noMirror && is(group.ErrUnknownMember, group.ErrNonEmpty):
		return &wire.PbGroupCopied{Outcome: wire.PbGroupCopied_DONE, Reason: errInUse.Error()}
	case is(errPastTruncation):
		return &wire.PbGroupCopied{Outcome: wire.PbGroupCopied_REFUSED, Reason: errPastTruncation.Error()}
	case is(errPositionLost):
		return rejected("stop its consumers in this cluster and wait for their sessions to expire", g.err)
	case is(group.ErrMetadataTooLarge):
		return rejected("increase offset.metadata.max.bytes", g.err)
	case is(errOtherType, group.ErrNotFound):
		return rejected("delete the group from this cluster", g.err)
	case is(group.ErrInvalidGroupID):
		return rejected("rename the group", g.err)
	}
	return retryResult(g.err)
}

func retryResult(err error) *wire.PbGroupCopied {
	return &wire.PbGroupCopied{Reason: strings.ToValidUTF8("is not copied yet: "+err.Error(), "?")}
}
