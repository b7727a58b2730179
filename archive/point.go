package archive

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// PointHeadBytes is the size of the header with which a backup's object begins. Listing the backups
// reads only these headers.
const PointHeadBytes = 256

// PointHead is the header of a backup: what a list of backups shows.
type PointHead struct {
	Name       metadata.ObjectName // has the ownership generation and Raft index of the backup's metadata
	Cluster    uuid.UUID
	TimeMillis int64
	// ExpiresMillis is when the backup expires. It is 0 for a backup made with --keep, which stays
	// until somebody deletes it.
	ExpiresMillis int64
	Partial       bool // some partition lacks records, or transactions may be split
	// Interim marks a point that is no real backup, and is always Partial. It has no Cuts, and only
	// records what had been uploaded. Garbage collection needs a recent point to go by (see
	// PlanSweep), and tiered topics can be restored from it. The next point replaces it.
	Interim bool
	// Deletion marks the point that keeps a deleted topic. It has the image from just before the
	// deletion, and the stamp of the deletion itself. Like an interim point it is Partial and has
	// no Cuts, but it stays until it expires, and takes no other point's place. The flag lies in
	// the header's padding.
	Deletion bool

	// Point.Encode fills the remaining fields. LastCommit is when the newest of the backup's
	// archive pointers was committed. That is later than the stamp in Name if leaders had to upload
	// records for this backup.
	LastCommit metadata.Stamp
	// Topics, Partitions, Lagging and Bytes count the partitions that are backed up or have data in
	// the store. Topics and Partitions leave out the internal topics.
	Topics, Partitions, Lagging, Bytes int64
}

// Kept reports whether the backup never expires, because it was made with --keep.
func (h PointHead) Kept() bool { return h.ExpiresMillis == 0 }

// HasCuts reports whether the point is a real backup, for which the leaders were asked to upload.
func (h PointHead) HasCuts() bool { return !h.Interim && !h.Deletion }

// randomBits is how much of a backup's name is random. The bits above are its time.
const randomBits = 20

// NewPointName is NewName for a backup. An idle cluster's backups all have the same stamp, so the
// time is a part of the name. The newest backup can then be found without reading the others.
func NewPointName(im *metadata.Image, timeMillis int64, random uint64) metadata.ObjectName {
	return NewName(im, uint64(timeMillis)<<randomBits|random%(1<<randomBits))
}

// NamedByTime reports whether the backup's name comes from NewPointName. Earlier releases leave the
// time out.
func (h PointHead) NamedByTime() bool {
	return h.TimeMillis > 0 && h.Name.Random>>randomBits == uint64(h.TimeMillis)
}

// ComparePoints orders backups by the ownership generation and Raft index of their metadata. Their
// wall-clock times only break ties.
func ComparePoints(a, b PointHead) int {
	return cmp.Or(a.Name.Compare(b.Name.Stamp), cmp.Compare(a.TimeMillis, b.TimeMillis),
		cmp.Compare(a.Name.Random, b.Name.Random))
}

// Point is a backup: a restore point.
//
// It holds no records. It is a snapshot of the metadata, and for each partition a range of offsets
// and a pointer to the catalog that lists those records. Tiering and all backups share the same
// pieces, so a record is not uploaded again for each backup, as it would be if a backup were a
// copy. The point is written last, in one PUT, after all that it names is in the store. So a backup
// that was interrupted leaves no point.
type Point struct {
	PointHead
	Image *metadata.Image
	// Cuts has the partitions that are backed up, in the order of PartitionID.Compare. A topic that
	// is only tiered, or was being restored, has no entries here. Its archive pointers are in
	// Image.
	Cuts []Cut
	// Defaults are the values that applied to a topic without settings of its own, by the names of
	// the topic settings. They include values from the brokers' configuration files, which Image
	// lacks.
	Defaults map[string]string
}

// Cut is the range of offsets that a backup has of one partition.
type Cut struct {
	metadata.PartitionID
	// Start and End are the log start offset and the high watermark at the time of the backup. A
	// restore brings back the records in [Start, End).
	Start, End int64
	// Pointer names the catalog that has these records. It is committed in the metadata log, and at
	// least as new as the pointer in the backup's Image. Pointer.End equals End, unless the range
	// is empty: then the pointer may end anywhere, or not exist.
	Pointer metadata.Pointer
	// Lagging says that the partition's upload did not reach the offset chosen for the backup,
	// which makes the backup partial. Start and End are then those of Pointer.
	Lagging bool
}

// Cut returns the backup's entry for a partition, or false if the partition is not backed up.
func (p *Point) Cut(id metadata.PartitionID) (Cut, bool) {
	i, ok := slices.BinarySearchFunc(p.Cuts, id, Cut.Compare)
	if !ok {
		return Cut{}, false
	}
	return p.Cuts[i], true
}

// Pointer returns the archive pointer that this backup has for a partition: the one in Cuts if the
// partition is backed up, and otherwise the one in the backup's metadata image.
func (p *Point) Pointer(id metadata.PartitionID) metadata.Pointer {
	if c, ok := p.Cut(id); ok {
		return c.Pointer
	}
	return metadata.ArchivesOf(p.Image).Pointer(id.Topic, id.Partition)
}

// Pointers yields the archive pointer of each partition that has a catalog, ordered by topic name
// and partition.
func (p *Point) Pointers() iter.Seq2[metadata.PartitionID, metadata.Pointer] {
	return func(yield func(metadata.PartitionID, metadata.Pointer) bool) {
		for t := range p.Image.Topics() {
			for i := range t.Partitions {
				id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
				if pointer := p.Pointer(id); pointer.Exists() && !yield(id, pointer) {
					return
				}
			}
		}
	}
}

// summarize computes the header's counts and LastCommit from the metadata image and the partitions'
// entries in Cuts.
func (p *Point) summarize() {
	p.LastCommit, p.Topics, p.Partitions, p.Lagging, p.Bytes = metadata.Stamp{}, 0, 0, 0, 0
	for t := range p.Image.Topics() {
		before := p.Partitions
		for i := range t.Partitions {
			id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
			pointer := p.Pointer(id)
			p.Bytes += pointer.Bytes
			if pointer.Committed.Compare(p.LastCommit) > 0 {
				p.LastCommit = pointer.Committed
			}
			c, cut := p.Cut(id)
			if c.Lagging {
				p.Lagging++
			}
			if (cut || pointer.Exists()) && !metadata.IsInternal(t.Name) {
				p.Partitions++
			}
		}
		if p.Partitions > before {
			p.Topics++
		}
	}
}

// Encode returns the backup's bytes, to be stored under PointKey(p.Name). It also sorts p.Cuts,
// fills the counts in the header, and takes the secrets out of p.
func (p *Point) Encode() ([]byte, error) {
	p.leaveOutSecrets()
	var image bytes.Buffer
	if err := p.Image.WriteSnapshot(&image); err != nil {
		return nil, err
	}
	slices.SortFunc(p.Cuts, func(a, b Cut) int { return a.Compare(b.PartitionID) })
	p.summarize()
	e := newFrame(magicPoint, PointKey(p.Name))
	e.count(len(p.Cuts))
	for _, c := range p.Cuts {
		e.cut(c)
	}
	e.count(len(p.Defaults))
	for _, name := range slices.Sorted(maps.Keys(p.Defaults)) {
		e.text(name)
		e.text(p.Defaults[name])
	}
	e.bytes(image.Bytes())
	return append(p.encode(), e.finish()...), nil
}

func (h PointHead) encode() []byte {
	e := newFrame(magicPointHead, PointKey(h.Name))
	e.id(h.Cluster)
	e.ints(h.TimeMillis, h.ExpiresMillis, h.Topics, h.Partitions, h.Lagging, h.Bytes)
	e.flag(h.Partial)
	e.flag(h.Interim)
	e.stamp(h.LastCommit)
	e.flag(h.Deletion)
	e.p = append(e.p, make([]byte, PointHeadBytes-frameTail-len(e.p))...)
	return e.finish()
}

func (e *encoder) cut(c Cut) {
	p := c.Pointer
	e.id(c.Topic)
	e.ints(int64(c.Partition), c.Start, c.End)
	e.flag(c.Lagging)
	e.name(p.Catalog)
	e.ints(p.CatalogBytes, p.Start, p.End, int64(p.LastEpoch), p.Bytes, p.OldestMillis, p.NewestMillis, p.OldestBytes)
	e.stamp(p.Committed)
}

func (d *decoder) cut() Cut {
	return Cut{
		Topic: d.id(), Partition: int32(d.int()),
		Start: d.int(), End: d.int(), Lagging: d.flag(),
		Pointer: metadata.Pointer{
			Catalog: d.name(), CatalogBytes: d.int(), Start: d.int(), End: d.int(),
			LastEpoch: metadata.LeaderEpoch(d.int()), Bytes: d.int(), OldestMillis: d.int(), NewestMillis: d.int(),
			OldestBytes: d.int(), Committed: d.stamp(),
		},
	}
}

// DecodePointHead decodes a backup's header, for which p needs only the first PointHeadBytes of the
// object. Its error is a *DamageError.
func DecodePointHead(name metadata.ObjectName, p []byte) (PointHead, error) {
	d := openFrame(magicPointHead, PointKey(name), p[:min(len(p), PointHeadBytes)])
	h := PointHead{
		Name: name, Cluster: d.id(), TimeMillis: d.int(), ExpiresMillis: d.int(),
		Topics: d.int(), Partitions: d.int(), Lagging: d.int(), Bytes: d.int(),
		Partial: d.flag(), Interim: d.flag(), LastCommit: d.stamp(), Deletion: d.flag(),
	}
	return h, d.err // the remaining bytes of the header are padding
}

// DecodePoint decodes a backup. It returns a *DamageError unless p is the intact backup of this
// name.
func DecodePoint(name metadata.ObjectName, p []byte) (*Point, error) {
	head, err := DecodePointHead(name, p)
	if err != nil {
		return nil, err
	}
	point := &Point{PointHead: head, Defaults: map[string]string{}}
	d := openFrame(magicPoint, PointKey(name), p[min(len(p), PointHeadBytes):])
	for i := range d.count(40) {
		point.Cuts = append(point.Cuts, d.cut())
		if i > 0 && point.Cuts[i].Compare(point.Cuts[i-1].PartitionID) <= 0 {
			d.fail("it is corrupt: its list of partitions is not sorted")
		}
	}
	for range d.count(2) {
		name := d.text()
		point.Defaults[name] = d.text()
	}
	if point.Image, err = metadata.ReadSnapshot(bytes.NewReader(d.bytes())); err != nil {
		d.fail("%v", err)
	}
	if err := d.finish(); err != nil {
		return nil, err
	}
	return point, nil
}
