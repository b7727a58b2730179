package plan

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

// SourceBackups is the one or two backups that a restore reads.
//
// Base is restored completely. Next is set only with --exact, which restores to a time between two
// backups. From Next, each partition gets the records that follow those of Base, up to the first
// batch whose timestamp is after UntilMillis. Either backup may be nil.
//
// Reading only Next and stopping by timestamp would not work. Producers choose the timestamps, so
// one old record with a timestamp in the future would exclude everything after it. Base also has
// the records that were deleted before Next was made.
type SourceBackups struct {
	Base, Next  *archive.Backup
	UntilMillis int64
}

// MetadataBackup returns the backup whose settings, users and ACLs are restored.
func (s SourceBackups) MetadataBackup() *archive.Backup { return cmp.Or(s.Base, s.Next) }

// NewestBackup returns the newer of the two backups.
func (s SourceBackups) NewestBackup() *archive.Backup { return cmp.Or(s.Next, s.Base) }

func (s SourceBackups) backups() []*archive.Backup {
	return slices.DeleteFunc([]*archive.Backup{s.Base, s.Next}, func(p *archive.Backup) bool { return p == nil })
}

// BackupTopic is a topic as it appears in a backup.
type BackupTopic struct {
	*metadata.Topic
	// Backup is the older of the backups that contain the topic, or the newer one if only that
	// covers the topic's records.
	Backup *archive.Backup
}

// Topic finds a topic by its name. It ignores a topic that was itself still being restored when the
// backup was made.
func (s SourceBackups) Topic(name string) (BackupTopic, bool) {
	for _, p := range s.backups() {
		t, ok := p.Image.Topic(name)
		if !ok {
			continue
		}
		// A mirror's failed partitions are on hold too, but have their records.
		if _, _, mirrored := metadata.MirrorsOf(p.Image).ForTopic(t); !mirrored && beingRestored(t) {
			continue
		}
		if later, ok := s.NewestBackup().Image.TopicByID(t.ID); ok {
			// The topic may have more partitions in the newer backup.
			if t = later; !(BackupTopic{t, p}).IsBackedUp() && (BackupTopic{t, s.NewestBackup()}).IsBackedUp() {
				p = s.NewestBackup()
			}
		}
		return BackupTopic{t, p}, true
	}
	return BackupTopic{}, false
}

func beingRestored(t *metadata.Topic) bool {
	return slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return p.Ingest != nil && p.Ingest.HoldRetention })
}

// topicNames returns the sorted names of the topics in both backups.
func (s SourceBackups) topicNames() (names []string) {
	for _, p := range s.backups() {
		for t := range p.Image.Topics() {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// IsBackedUp reports whether the backup covers the topic, which needs karst.backup=true. For any
// other topic, the backup has only the records that tiering had uploaded, if any.
func (t BackupTopic) IsBackedUp() bool {
	_, ok := t.Backup.PartitionRange(metadata.PartitionID{Topic: t.ID})
	return ok
}

// HasArchive reports whether the topic was backed up or has any records in the object store.
func (t BackupTopic) HasArchive() bool {
	for i := range t.Partitions {
		if t.Backup.ArchivePointer(metadata.PartitionID{Topic: t.ID, Partition: int32(i)}).Exists() {
			return true
		}
	}
	return t.IsBackedUp()
}

// IsTopicCompacted reports whether one of the backups has the topic as a compacted one.
func (s SourceBackups) IsTopicCompacted(id uuid.UUID) bool {
	return slices.ContainsFunc(s.backups(), func(p *archive.Backup) bool {
		t, ok := p.Image.TopicByID(id)
		if !ok {
			return false
		}
		own := p.Image.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name})
		return strings.Contains(cmp.Or(own["cleanup.policy"], p.Defaults["cleanup.policy"]), "compact")
	})
}

// CompactedTopics returns the compacted topics that get records from Next. If only is not empty, it
// looks only at that topic.
func (s SourceBackups) CompactedTopics(only string) (topics []BackupTopic) {
	for _, name := range s.topicNames() {
		if t, ok := s.Topic(name); ok && s.Next != nil && (only == "" || only == name) && s.IsTopicCompacted(t.ID) {
			topics = append(topics, t)
		}
	}
	return topics
}

// NoTimeLimit is the UntilMillis of a span that is ingested completely.
const NoTimeLimit = math.MaxInt64

// IngestSpan is a range of offsets to ingest from the catalog that Pointer references.
type IngestSpan struct {
	Pointer    metadata.ArchivePointer
	Start, End int64
	// UntilMillis ends the ingest at the first batch with a later timestamp.
	UntilMillis int64
}

// BatchesWithinTimeLimit returns the batches before the first one whose timestamp is after
// UntilMillis. stopped reports whether there is such a batch.
func (s IngestSpan) BatchesWithinTimeLimit(batches []byte) (taken []byte, stopped bool) {
	for b, rest, err := batch.SplitFirst(batches); err == nil; b, rest, err = batch.SplitFirst(rest) {
		if b.MaxTimestamp() > s.UntilMillis {
			return batches[:len(batches)-len(rest)-len(b)], true
		}
	}
	return batches, false
}

// CheckContiguousOffsets reports whether the batches that BatchesWithinTimeLimit returns have a
// record at every offset, from the offset next up to the batch at which it stops. end is the offset
// after those batches.
func (s IngestSpan) CheckContiguousOffsets(batches []byte, next int64) (end int64, whole, stopped bool) {
	for b, rest, err := batch.SplitFirst(batches); err == nil; b, rest, err = batch.SplitFirst(rest) {
		switch {
		case b.BaseOffset() > next:
			return next, false, false
		case b.MaxTimestamp() > s.UntilMillis:
			return next, true, true
		case int64(b.RecordCount()) != b.NextOffset()-b.BaseOffset():
			return next, false, false
		}
		next = b.NextOffset()
	}
	return next, true, false
}

// PartitionRanges has the two ranges of offsets that one partition ingests: first Base, from the
// older backup (SourceBackups.Base), and then Next, from the newer backup (SourceBackups.Next).
// Either range may be empty.
type PartitionRanges struct {
	ID         metadata.PartitionID // the partition's id in the backup
	Base, Next IngestSpan
	// HasGap indicates that the records right after Base were deleted before the next backup was
	// made. Next is then left empty, so that the restored log has no gap.
	HasGap bool
}

// RangesOf returns the ranges of offsets that the restore ingests for one partition.
func (s SourceBackups) RangesOf(topic uuid.UUID, partition int32) PartitionRanges {
	p := PartitionRanges{ID: metadata.PartitionID{Topic: topic, Partition: partition}}
	p.Base, p.Next = spanOf(s.Base, p.ID, NoTimeLimit), spanOf(s.Next, p.ID, s.UntilMillis)
	if s.Base == nil || hasNoArchivedRecords(s.Base, p.ID) {
		p.Base.Start, p.Base.End = p.Next.Start, p.Next.Start
	}
	if p.Next.Pointer.Exists() {
		// The newer backup's catalog may still list records that DeleteRecords had removed from the log
		// by the time of that backup.
		p.Next.Start = p.Next.Pointer.Start
	}
	p.HasGap = p.Next.Start > p.Base.End
	p.Next.Start = p.Base.End
	if p.HasGap || p.Next.End < p.Base.End {
		p.Next.End = p.Base.End
	}
	return p
}

// hasNoArchivedRecords reports whether a backup's metadata has the partition's topic, but the topic was not
// backed up and nothing of the partition had been uploaded.
func hasNoArchivedRecords(p *archive.Backup, id metadata.PartitionID) bool {
	t, ok := p.Image.TopicByID(id.Topic)
	return ok && !(BackupTopic{t, p}).IsBackedUp() && !p.ArchivePointer(id).Exists()
}

func spanOf(p *archive.Backup, id metadata.PartitionID, until int64) IngestSpan {
	if p == nil {
		return IngestSpan{}
	}
	pointer := p.ArchivePointer(id)
	s := IngestSpan{Pointer: pointer, Start: pointer.Start, End: pointer.End, UntilMillis: until}
	if c, ok := p.PartitionRange(id); ok {
		s.Start, s.End = c.Start, c.End
	}
	if s.Start >= s.End { // an empty range of offsets needs no catalog of archived objects
		return IngestSpan{Start: s.End, End: s.End, UntilMillis: until}
	}
	return s
}

// LastEpoch returns the highest leader epoch that an ingested batch can have.
func (p PartitionRanges) LastEpoch() metadata.LeaderEpoch {
	return max(0, p.Base.Pointer.LastEpoch, p.Next.Pointer.LastEpoch)
}

// RemainingBytes estimates how many bytes remain to be ingested into a log whose end offset is end.
func (p PartitionRanges) RemainingBytes(end int64) (bytes int64) {
	for _, s := range []IngestSpan{p.Base, p.Next} {
		if left, all := s.End-max(end, s.Start), s.Pointer.End-s.Pointer.Start; left > 0 && all > 0 {
			bytes += int64(float64(s.Pointer.Bytes) * min(1, float64(left)/float64(all)))
		}
	}
	return bytes
}
