package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/batch"
)

// Group offsets are records in __consumer_offsets and __share_group_state. The restore of a whole
// cluster ingests those topics like any other. The restore of a single topic cannot, because they
// also hold the live offsets of all other topics. So the controller replays their backed-up records
// in memory, extracts the offsets of the restored topic, and commits those through the group
// coordinators. It does so before it opens the topic to clients. Offsets that were committed in a
// transaction count only if that transaction was committed.

// commitOffsetsAndOpen commits the groups' offsets in a restored topic, and then opens the topic.
func (a *attempt) commitOffsetsAndOpen(ctx context.Context, r *metadata.Restore, im *metadata.Image) error {
	if a.groups == nil {
		src := a.source.Load()
		if src == nil {
			return errors.New("the controller has not read the backup yet")
		}
		groups, losses, err := src.readGroupOffsets(ctx, r.Topics[0])
		if err != nil {
			return fmt.Errorf("failed to read group offsets: %w", a.withRecoveryHint(err))
		}
		if len(losses) > 0 {
			if err := a.recordLostOffsets(ctx, losses); err != nil {
				return err
			}
		}
		a.groups = &groups
	}
	var notes []string
	for i, result := range a.o.Groups.CommitRestoredOffsets(ctx, r.Version, *a.groups) {
		text := fmt.Sprintf("The group %q %s.", (*a.groups)[i].ID, result.GetReason())
		if result.GetOutcome() == wire.PbGroupCopied_RETRY {
			return errors.New(text)
		} else if result.GetReason() != "" {
			notes = append(notes, text)
		}
		if g := (*a.groups)[i]; g.Finished > 0 && result.GetOutcome() == wire.PbGroupCopied_DONE {
			notes = append(notes, fmt.Sprintf("Share group %q will receive records that it has already processed "+
				"(about %s), because only its start offsets are restored. If duplicates are a problem, move the "+
				"offsets with `kctl group reset` before you start its consumers.",
				g.ID, humanize.Count(g.Finished, "finished job")))
		}
	}
	if src := a.source.Load(); src != nil {
		notes = append(notes, missingGroupSettings(*a.groups, src.MetadataBackup().Image, im)...)
	}
	return a.openTopics(ctx, im, r.Topics, notes)
}

// missingGroupSettings returns notes on the settings that groups have in the backup but not in this
// cluster. They are not restored, because they also apply to the other topics that a group
// consumes.
func missingGroupSettings(groups []group.RestoredOffsets, backup, here *metadata.Image) (notes []string) {
	for _, g := range groups {
		r := metadata.Resource{Type: metadata.ResourceGroup, Name: g.ID}
		var missing []string
		for _, name := range slices.Sorted(maps.Keys(backup.Configs(r))) {
			if _, set := here.Configs(r)[name]; !set {
				missing = append(missing, name+"="+backup.Configs(r)[name])
			}
		}
		if len(missing) > 0 {
			notes = append(notes, fmt.Sprintf("Group %q has settings in the backup that are not set in this cluster: "+
				"%s. Set them with `kctl config set group` before you start the group's consumers.",
				g.ID, strings.Join(missing, " ")))
		}
	}
	return notes
}

// offsetsLoss is a gap in one of the topics that hold the offsets of groups.
type offsetsLoss struct {
	topic     string
	partition int32
	plan.GapWithTxnMarkers
}

func (a *attempt) recordLostOffsets(ctx context.Context, losses []offsetsLoss) error {
	return a.proposeChange(ctx, func(_ *metadata.Image, c *metadata.AlterRestore) error {
		for _, l := range losses {
			plan.RecordLostOffsets(&c.Restore, l.topic, l.partition, l.GapWithTxnMarkers)
		}
		plan.AddNote(&c.Restore, "", "Some offset commits cannot be read from the backup, so groups may be restored "+
			"with older offsets or with no offsets.")
		return nil
	})
}

// readGroupOffsets reads from the backup the offsets that groups had in a topic. The result uses
// the name under which the topic is restored.
func (s *backupReader) readGroupOffsets(ctx context.Context, restored metadata.RestoredTopic,
) ([]group.RestoredOffsets, []offsetsLoss, error) {
	topic, ok := s.MetadataBackup().Image.TopicByID(restored.Source)
	if !ok {
		topic, _ = s.NewestBackup().Image.TopicByID(restored.Source)
	}
	found := groupOffsets{name: restored.Name, byGroup: map[groupKey]*group.RestoredOffsets{}}
	for _, name := range []string{metadata.OffsetsTopic, metadata.ShareStateTopic} {
		read := found.readCommitted
		if name == metadata.ShareStateTopic {
			read = found.readShareGroups
		}
		if t, ok := s.Topic(name); ok {
			if err := backupstore.ForEachParallel(len(t.Partitions), func(i int) error {
				return read(topic, func(each func(batch.Batch) error) error {
					gaps, err := s.replay(ctx, s.RangesOf(t.ID, int32(i)), each)
					found.addLosses(name, int32(i), gaps)
					return err
				})
			}); err != nil {
				return nil, nil, err
			}
		}
	}
	var groups []group.RestoredOffsets
	for _, g := range found.byGroup {
		groups = append(groups, *g)
	}
	slices.SortFunc(groups, func(a, b group.RestoredOffsets) int { return cmp.Compare(a.ID, b.ID) })
	return groups, found.losses, nil
}

// replay calls the function each with the batches of a partition in the backup, and then with a
// commit marker for each open transaction that was decided to commit. The other open transactions
// get no marker. It returns the gaps that it has skipped.
func (s *backupReader) replay(ctx context.Context, part plan.PartitionRanges, each func(batch.Batch) error,
) ([]plan.GapWithTxnMarkers, error) {
	r := newReplayer(each)
	for _, span := range []plan.IngestSpan{part.Base, part.Next} {
		if err := s.scanBatches(ctx, part.ID, span, 0, r.visitor(ctx, s)); err != nil && !errors.Is(err, errPastRestoreTime) {
			return nil, err
		}
	}
	for _, marker := range s.CommitMarkers(part, r.producers.DescribeProducers(), 0) {
		if err := each(marker); err != nil {
			return nil, err
		}
	}
	return r.closed, nil
}

type groupKey struct {
	id    string
	share bool
}

// groupOffsets collects the positions of groups in one topic.
type groupOffsets struct {
	name    string // the name under which the topic is restored
	mu      sync.Mutex
	byGroup map[groupKey]*group.RestoredOffsets
	losses  []offsetsLoss
}

func (o *groupOffsets) addLosses(topic string, partition int32, gaps []plan.GapWithTxnMarkers) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, g := range gaps {
		o.losses = append(o.losses, offsetsLoss{topic, partition, g})
	}
}

func (o *groupOffsets) add(k groupKey, partition int32, p group.Position, finished int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byGroup[k] == nil {
		o.byGroup[k] = &group.RestoredOffsets{ID: k.id, Share: k.share, Offsets: map[group.TopicPartition]group.Position{}}
	}
	o.byGroup[k].Finished += finished
	o.byGroup[k].Offsets[group.TopicPartition{Topic: o.name, Partition: partition}] = p
}

func (o *groupOffsets) readCommitted(t *metadata.Topic, scan func(func(batch.Batch) error) error) error {
	groups, err := coordinator.ReadOffsets(t, scan)
	for id, committed := range groups {
		for _, c := range committed {
			o.add(groupKey{id: id}, c.Partition,
				group.Position{Offset: c.Offset.Offset, LeaderEpoch: c.LeaderEpoch, Metadata: c.Metadata}, 0)
		}
	}
	return err
}

// maxStateBytes limits the decompressed size of one batch of share group states.
const maxStateBytes = 128 << 20

// readShareGroups reads the start offsets of share groups. Acknowledgements above a start offset
// are counted but not restored, so those records are delivered again.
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
		if state.Start != share.NoStartOffset {
			start := group.Position{Offset: state.Start, LeaderEpoch: -1}
			o.add(groupKey{k.Group, true}, k.Partition, start, finishedAboveStart(state))
		}
	}
	return err
}

// finishedAboveStart counts the acknowledged and archived records above the start offset. It sums
// the state's batches, because a state that Kafka has written may not include the total.
func finishedAboveStart(s *share.State) (n int64) {
	for _, b := range s.Batches {
		if b.Status == share.RecordAcknowledged || b.Status == share.RecordArchived {
			n += max(0, b.Last+1-max(b.First, s.Start))
		}
	}
	return n
}
