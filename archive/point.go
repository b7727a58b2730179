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

// PointHeadBytes is the size of the frame with which a point begins. A listing reads only that.
const PointHeadBytes = 256

// PointHead is what a listing shows of a point.
type PointHead struct {
	Name       metadata.ObjectName // stamped with the point's image
	Cluster    uuid.UUID
	TimeMillis int64
	// ExpiresMillis is 0 for a point made with --keep, which stays until somebody deletes it.
	ExpiresMillis int64
	Partial       bool // not a consistent cut of all that is backed up
	// Interim marks a partial point without cuts. It only records the image's pointers, so that the
	// sweep has a horizon and tiered topics can be restored. The next point replaces it.
	Interim bool

	// Encode fills the rest. LastCommit is the newest Committed of the point's pointers. It lies
	// after the point's own stamp if leaders had to upload for the cut.
	LastCommit metadata.Stamp
	// These count what has a cut or a pointer. Topics and Partitions leave out the internal topics.
	Topics, Partitions, Lagging, Bytes int64
}

// Kept reports whether the point never expires.
func (h PointHead) Kept() bool { return h.ExpiresMillis == 0 }

// ComparePoints orders points by their images. Clocks decide only between points of one image.
func ComparePoints(a, b PointHead) int {
	return cmp.Or(a.Name.Compare(b.Name.Stamp), cmp.Compare(a.TimeMillis, b.TimeMillis),
		cmp.Compare(a.Name.Random, b.Name.Random))
}

// Point is a backup.
type Point struct {
	PointHead
	Image *metadata.Image
	// Cuts has the partitions that are backed up, in the order of PartitionID.Compare. A topic that
	// is only tiered, or was being restored, has none; the image has its pointers.
	Cuts []Cut
	// Defaults are the topic settings that a topic without its own had, by their names for topics.
	// They include brokers' static settings, which the image lacks.
	Defaults map[string]string
}

// Cut is one partition in a point.
type Cut struct {
	metadata.PartitionID
	// Start and End are the log start and the high watermark at the cut. A restore gives these
	// records.
	Start, End int64
	// Pointer is a committed one, no older than the image's. It ends at End, unless Start equals End:
	// then it may end anywhere, or not exist.
	Pointer metadata.Pointer
	// Lagging says that the archive did not reach the cut, so the point is partial. Start and End are
	// then those of the pointer.
	Lagging bool
}

// Cut finds a partition that is backed up.
func (p *Point) Cut(id metadata.PartitionID) (Cut, bool) {
	i, ok := slices.BinarySearchFunc(p.Cuts, id, Cut.Compare)
	if !ok {
		return Cut{}, false
	}
	return p.Cuts[i], true
}

// Pointer is a partition's pointer in this point: that of its cut, or else that of the image.
func (p *Point) Pointer(id metadata.PartitionID) metadata.Pointer {
	if c, ok := p.Cut(id); ok {
		return c.Pointer
	}
	return metadata.ArchivesOf(p.Image).Pointer(id.Topic, id.Partition)
}

// Pointers walks the pointers that name a catalog, by topic name and partition.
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

// summarize fills the fields of the head that follow from the rest.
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

// Encode sorts the cuts, fills the head's counts, and returns the object for PointKey(p.Name).
func (p *Point) Encode() ([]byte, error) {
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
		PartitionID: metadata.PartitionID{Topic: d.id(), Partition: int32(d.int())},
		Start:       d.int(), End: d.int(), Lagging: d.flag(),
		Pointer: metadata.Pointer{
			Catalog: d.name(), CatalogBytes: d.int(), Start: d.int(), End: d.int(),
			LastEpoch: metadata.LeaderEpoch(d.int()), Bytes: d.int(), OldestMillis: d.int(), NewestMillis: d.int(),
			OldestBytes: d.int(), Committed: d.stamp(),
		},
	}
}

// DecodePointHead needs only the first PointHeadBytes of a point. Its error is a *DamageError.
func DecodePointHead(name metadata.ObjectName, p []byte) (PointHead, error) {
	d := openFrame(magicPointHead, PointKey(name), p[:min(len(p), PointHeadBytes)])
	h := PointHead{
		Name: name, Cluster: d.id(), TimeMillis: d.int(), ExpiresMillis: d.int(),
		Topics: d.int(), Partitions: d.int(), Lagging: d.int(), Bytes: d.int(),
		Partial: d.flag(), Interim: d.flag(), LastCommit: d.stamp(),
	}
	return h, d.err // the rest is padding
}

// DecodePoint returns a *DamageError unless p is the point of this name.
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
			d.fail("its partitions are out of order")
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
