package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/backup/restore/plan"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/coordinator"
	"github.com/karstlog/karst/group/share"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/mirror/link/extras"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// Groups' offsets are records in __consumer_offsets and __share_group_state. The restore of a whole
// cluster copies those topics like any other. The restore of a single topic cannot, because they
// also hold the live offsets of all other topics. So the controller replays the backup's copies of
// them in memory, picks out the offsets in the restored topic, and commits those through the group
// coordinators. It does so before it opens the topic to clients. Offsets that were committed in a
// transaction count only if that transaction was committed.

// commitOffsetsAndOpen commits the groups' offsets in a restored topic, and then opens the topic.
func (a *attempt) commitOffsetsAndOpen(ctx context.Context, r *metadata.Restore, im *metadata.Image) error {
	if a.groups == nil {
		src := a.source.Load()
		if src == nil {
			return errors.New("the controller has not read the backup yet")
		}
		groups, err := src.readGroupOffsets(ctx, r.Topics[0])
		if points.Lost(err) && r.Partial { // with --partial, restore the records anyway
			return a.openTopics(ctx, im, r.Topics, []string{fmt.Sprintf("No group gets its offsets: %v.", err)})
		} else if err != nil {
			return fmt.Errorf("read the offsets of groups (--partial goes on without them): %w", err)
		}
		a.groups = &groups
	}
	var notes []string
	for i, result := range a.o.Groups.CommitRestored(ctx, r.Version, *a.groups) {
		text := fmt.Sprintf("The group %q %s.", (*a.groups)[i].ID, result.GetReason())
		if result.GetOutcome() == wire.PbGroupCopied_RETRY {
			return errors.New(text)
		} else if result.GetReason() != "" {
			notes = append(notes, text)
		}
	}
	return a.openTopics(ctx, im, r.Topics, notes)
}

// readGroupOffsets reads from the backup the offsets that groups had in a topic. The result uses
// the name under which the topic is restored.
func (s *backupReader) readGroupOffsets(ctx context.Context, restored metadata.RestoredTopic,
) ([]extras.RestoredGroup, error) {
	topic, ok := s.Main().Image.TopicByID(restored.Source)
	if !ok {
		topic, _ = s.Last().Image.TopicByID(restored.Source)
	}
	found := groupOffsets{name: restored.Name, byGroup: map[groupKey]map[group.TopicPartition]mirror.Position{}}
	for _, name := range []string{metadata.OffsetsTopic, metadata.ShareStateTopic} {
		read := found.readCommitted
		if name == metadata.ShareStateTopic {
			read = found.readShareGroups
		}
		if t, ok := s.Topic(name); ok {
			if err := points.Each(len(t.Partitions), func(i int) error {
				return read(topic, func(each func(batch.Batch) error) error { return s.replay(ctx, s.Part(t.ID, int32(i)), each) })
			}); err != nil {
				return nil, err
			}
		}
	}
	var groups []extras.RestoredGroup
	for k, positions := range found.byGroup {
		groups = append(groups, extras.RestoredGroup{ID: k.id, Share: k.share, Offsets: positions})
	}
	slices.SortFunc(groups, func(a, b extras.RestoredGroup) int { return cmp.Compare(a.ID, b.ID) })
	return groups, nil
}

// replay calls the function each with the batches of a partition in the backup, and then with a
// commit marker for each open transaction that was decided to commit. The other open transactions
// get no marker.
func (s *backupReader) replay(ctx context.Context, part plan.Part, each func(batch.Batch) error) error {
	producers := producer.NewState(math.MaxInt)
	for _, span := range []plan.Span{part.Cut, part.Later} {
		if _, err := s.scanBatches(ctx, part.ID, span, 0, func(batches []byte) error {
			for b, rest, err := batch.Next(batches); err == nil; b, rest, err = batch.Next(rest) {
				producers.Replay(b, 0)
				if err := each(b); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			return err
		}
	}
	for _, marker := range s.Commits(part, producers.Infos(), 0) {
		if err := each(marker); err != nil {
			return err
		}
	}
	return nil
}

type groupKey struct {
	id    string
	share bool
}

// groupOffsets collects the positions of groups in one topic.
type groupOffsets struct {
	name    string // the name under which the topic is restored
	mu      sync.Mutex
	byGroup map[groupKey]map[group.TopicPartition]mirror.Position
}

func (o *groupOffsets) add(k groupKey, partition int32, p mirror.Position) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byGroup[k] == nil {
		o.byGroup[k] = map[group.TopicPartition]mirror.Position{}
	}
	o.byGroup[k][group.TopicPartition{Topic: o.name, Partition: partition}] = p
}

func (o *groupOffsets) readCommitted(t *metadata.Topic, scan func(func(batch.Batch) error) error) error {
	groups, err := coordinator.ReadOffsets(t, scan)
	for id, committed := range groups {
		for _, c := range committed {
			o.add(groupKey{id: id}, c.Partition,
				mirror.Position{Offset: c.Offset.Offset, LeaderEpoch: c.LeaderEpoch, Metadata: c.Metadata})
		}
	}
	return err
}

// maxStateBytes limits the decompressed size of one batch of share group states.
const maxStateBytes = 128 << 20

// readShareGroups reads the start offsets of share groups. It ignores acknowledgements above a
// start offset, so those records are delivered again.
func (o *groupOffsets) readShareGroups(t *metadata.Topic, scan func(func(batch.Batch) error) error) error {
	states, reader := map[share.Key]*share.State{}, batch.NewReader(maxStateBytes)
	defer reader.Close()
	err := scan(func(b batch.Batch) error {
		if b.Control() || b.RecordCount() == 0 {
			return nil
		}
		if err := reader.Reset(b); err != nil {
			return err
		}
		for reader.Next() { // the coordinator skips unreadable records too
			if r, err := share.DecodeStateRecord(reader.Record().Key, reader.Record().Value); err == nil && r.Key.Topic == t.ID {
				r.Replay(states)
			}
		}
		return reader.Err()
	})
	for k, state := range states {
		if state.Start != share.NoStart {
			o.add(groupKey{k.Group, true}, k.Partition, mirror.Position{Offset: state.Start, LeaderEpoch: -1})
		}
	}
	return err
}
