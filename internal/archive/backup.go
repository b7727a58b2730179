package archive

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// BackupHeaderBytes is the size of the header with which a backup's object begins. Listing the backups
// reads only these headers.
const BackupHeaderBytes = 256

// BackupHeader is the header of a backup: what a list of backups shows.
type BackupHeader struct {
	Name       metadata.ObjectName // has the ownership generation and Raft index of the backup's metadata
	Cluster    uuid.UUID
	TimeMillis int64
	// ExpiresMillis is when the backup expires. It is 0 for a backup made with --keep, which stays
	// until somebody deletes it.
	ExpiresMillis int64
	Partial       bool // a partition is missing records, or transactions may be split
	// Interim marks a backup that only records what had been uploaded so far. It is always Partial
	// and has no Ranges. Garbage collection needs a recent backup as its reference (see PlanGC),
	// and tiered topics can be restored from it. The next backup replaces it.
	Interim bool
	// Deletion marks the backup that preserves a deleted topic. It has the image from just before
	// the deletion, and the stamp of the deletion itself. Like an interim backup it is Partial and
	// has no Ranges, but it stays until it expires, and replaces no other backup. The flag is
	// stored in the header's padding.
	Deletion bool

	// Backup.Encode fills the remaining fields. LastCommit is the stamp at which the newest of the
	// backup's archive pointers was committed. It is later than the stamp in Name if leaders had to
	// upload records for this backup.
	LastCommit metadata.ArchiveVersion
	// Topics, Partitions, Lagging and Bytes count the partitions that are backed up or have data in
	// the store. Topics and Partitions leave out the internal topics.
	Topics, Partitions, Lagging, Bytes int64
}

// NeverExpires reports whether the backup was made with --keep, and so never expires.
func (h BackupHeader) NeverExpires() bool { return h.ExpiresMillis == 0 }

// IsRegular reports whether this is a regular backup, for which the leaders were asked to upload,
// as opposed to an interim backup or that of a deleted topic.
func (h BackupHeader) IsRegular() bool { return !h.Interim && !h.Deletion }

// randomBits is how much of a backup's name is random. The bits above are its time.
const randomBits = 20

// NewBackupName is NewObjectName for a backup. An idle cluster's backups all have the same stamp,
// so the time is a part of the name. The newest backup can then be found without reading the
// others.
func NewBackupName(im *metadata.Image, timeMillis int64, random uint64) metadata.ObjectName {
	return NewObjectName(im, uint64(timeMillis)<<randomBits|random%(1<<randomBits))
}

// HasTimeBasedName reports whether the backup's name comes from NewBackupName. Earlier releases
// leave the time out.
func (h BackupHeader) HasTimeBasedName() bool {
	return h.TimeMillis > 0 && h.Name.Random>>randomBits == uint64(h.TimeMillis)
}

// CompareBackups orders backups by the ownership generation and Raft index of their metadata. Their
// wall-clock times only break ties.
func CompareBackups(a, b BackupHeader) int {
	return cmp.Or(a.Name.Compare(b.Name.ArchiveVersion), cmp.Compare(a.TimeMillis, b.TimeMillis),
		cmp.Compare(a.Name.Random, b.Name.Random))
}

// Backup is a snapshot of a cluster, from which it can be restored.
//
// It holds no records. It consists of a snapshot of the metadata and, for each partition, a range
// of offsets and a pointer to the catalog that lists those records. Tiered storage and all backups
// share the same data objects, so a record is not uploaded again for each backup. The backup object
// is written last, in one PUT, after everything that it references is in the store. An interrupted
// backup therefore leaves no backup object.
type Backup struct {
	BackupHeader
	Image *metadata.Image
	// Ranges has the partitions that are backed up, in the order of PartitionID.Compare. A topic
	// that is only tiered, or was being restored, has no entries here. Its archive pointers are in
	// Image.
	Ranges []BackupRange
	// Defaults are the values that applied to a topic without its own settings, keyed by the name
	// of the topic setting. They include values from the brokers' configuration files, which are
	// not in Image.
	Defaults map[string]string
}

// BackupRange is the range of offsets of one partition that a backup contains.
type BackupRange struct {
	metadata.PartitionID
	// Start and End are the log start offset and the high watermark at the time of the backup. A
	// restore brings back the records in [Start, End).
	Start, End int64
	// Pointer references the catalog that has these records. It is committed in the metadata log,
	// and at least as new as the pointer in the backup's Image. Pointer.End equals End, unless the
	// range is empty, in which case the pointer may end anywhere, or not exist.
	Pointer metadata.ArchivePointer
	// Lagging indicates that the partition's upload did not reach the offset chosen for the backup,
	// which makes the backup partial. Start and End are then those of Pointer.
	Lagging bool
}

// PartitionRange returns the backup's entry for a partition, or false if the partition is not
// backed up.
func (p *Backup) PartitionRange(id metadata.PartitionID) (BackupRange, bool) {
	i, ok := slices.BinarySearchFunc(p.Ranges, id, BackupRange.Compare)
	if !ok {
		return BackupRange{}, false
	}
	return p.Ranges[i], true
}

// ArchivePointer returns the archive pointer that this backup has for a partition: the one in
// Ranges if the partition is backed up, and otherwise the one in the backup's metadata image.
func (p *Backup) ArchivePointer(id metadata.PartitionID) metadata.ArchivePointer {
	if c, ok := p.PartitionRange(id); ok {
		return c.Pointer
	}
	return metadata.ArchivesOf(p.Image).Pointer(id.Topic, id.Partition)
}

// ArchivePointers yields the archive pointer of each partition that has a catalog, ordered by topic
// name and partition.
func (p *Backup) ArchivePointers() iter.Seq2[metadata.PartitionID, metadata.ArchivePointer] {
	return func(yield func(metadata.PartitionID, metadata.ArchivePointer) bool) {
		for t := range p.Image.Topics() {
			for i := range t.Partitions {
				id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
				if pointer := p.ArchivePointer(id); pointer.Exists() && !yield(id, pointer) {
					return
				}
			}
		}
	}
}

// summarize computes the header's counts and LastCommit from the metadata image and from Ranges.
func (p *Backup) summarize() {
	p.LastCommit, p.Topics, p.Partitions, p.Lagging, p.Bytes = metadata.ArchiveVersion{}, 0, 0, 0, 0
	for t := range p.Image.Topics() {
		before := p.Partitions
		for i := range t.Partitions {
			id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
			pointer := p.ArchivePointer(id)
			p.Bytes += pointer.Bytes
			if pointer.Committed.Compare(p.LastCommit) > 0 {
				p.LastCommit = pointer.Committed
			}
			c, hasRange := p.PartitionRange(id)
			if c.Lagging {
				p.Lagging++
			}
			if (hasRange || pointer.Exists()) && !metadata.IsInternal(t.Name) {
				p.Partitions++
			}
		}
		if p.Partitions > before {
			p.Topics++
		}
	}
}

// Encode returns the backup's bytes, to be stored under BackupKey(p.Name). It also sorts p.Ranges,
// fills the counts in the header, and removes the secrets from p.
func (p *Backup) Encode() ([]byte, error) {
	p.removeSecrets()
	var image bytes.Buffer
	if err := p.Image.WriteSnapshot(&image); err != nil {
		return nil, err
	}
	slices.SortFunc(p.Ranges, func(a, b BackupRange) int { return a.Compare(b.PartitionID) })
	p.summarize()
	e := newFrame(magicBackup, BackupKey(p.Name))
	e.count(len(p.Ranges))
	for _, c := range p.Ranges {
		e.backupRange(c)
	}
	e.count(len(p.Defaults))
	for _, name := range slices.Sorted(maps.Keys(p.Defaults)) {
		e.text(name)
		e.text(p.Defaults[name])
	}
	e.bytes(image.Bytes())
	return append(p.encode(), e.finish()...), nil
}

func (h BackupHeader) encode() []byte {
	e := newFrame(magicBackupHeader, BackupKey(h.Name))
	e.id(h.Cluster)
	e.ints(h.TimeMillis, h.ExpiresMillis, h.Topics, h.Partitions, h.Lagging, h.Bytes)
	e.flag(h.Partial)
	e.flag(h.Interim)
	e.stamp(h.LastCommit)
	e.flag(h.Deletion)
	e.p = append(e.p, make([]byte, BackupHeaderBytes-frameTail-len(e.p))...)
	return e.finish()
}

func (e *encoder) backupRange(c BackupRange) {
	p := c.Pointer
	e.id(c.Topic)
	e.ints(int64(c.Partition), c.Start, c.End)
	e.flag(c.Lagging)
	e.name(p.Catalog)
	e.ints(p.CatalogBytes, p.Start, p.End, int64(p.LastEpoch), p.Bytes, p.OldestMillis, p.NewestMillis, p.OldestBytes)
	e.stamp(p.Committed)
}

func (d *decoder) backupRange() BackupRange {
	return BackupRange{
		Topic: d.id(), Partition: int32(d.int()),
		Start: d.int(), End: d.int(), Lagging: d.flag(),
		Pointer: metadata.ArchivePointer{
			Catalog: d.name(), CatalogBytes: d.int(), Start: d.int(), End: d.int(),
			LastEpoch: metadata.LeaderEpoch(d.int()), Bytes: d.int(), OldestMillis: d.int(), NewestMillis: d.int(),
			OldestBytes: d.int(), Committed: d.stamp(),
		},
	}
}

// DecodeBackupHeader decodes a backup's header, for which p needs only the first BackupHeaderBytes of the
// object. Its error is a *CorruptionError.
func DecodeBackupHeader(name metadata.ObjectName, p []byte) (BackupHeader, error) {
	d := openFrame(magicBackupHeader, BackupKey(name), p[:min(len(p), BackupHeaderBytes)])
	h := BackupHeader{
		Name: name, Cluster: d.id(), TimeMillis: d.int(), ExpiresMillis: d.int(),
		Topics: d.int(), Partitions: d.int(), Lagging: d.int(), Bytes: d.int(),
		Partial: d.flag(), Interim: d.flag(), LastCommit: d.stamp(), Deletion: d.flag(),
	}
	return h, d.err // the remaining bytes of the header are padding
}

// DecodeBackup decodes a backup. It returns a *CorruptionError unless p is the intact backup with
// this name.
func DecodeBackup(name metadata.ObjectName, p []byte) (*Backup, error) {
	head, err := DecodeBackupHeader(name, p)
	if err != nil {
		return nil, err
	}
	backup := &Backup{BackupHeader: head, Defaults: map[string]string{}}
	d := openFrame(magicBackup, BackupKey(name), p[min(len(p), BackupHeaderBytes):])
	for i := range d.count(40) {
		backup.Ranges = append(backup.Ranges, d.backupRange())
		if i > 0 && backup.Ranges[i].Compare(backup.Ranges[i-1].PartitionID) <= 0 {
			d.fail("it is corrupt: its list of partitions is not sorted")
		}
	}
	for range d.count(2) {
		name := d.text()
		backup.Defaults[name] = d.text()
	}
	if backup.Image, err = metadata.ReadSnapshot(bytes.NewReader(d.bytes())); err != nil {
		d.fail("%v", err)
	}
	if err := d.finish(); err != nil {
		return nil, err
	}
	return backup, nil
}
