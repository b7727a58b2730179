package archive

import (
	"bytes"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// PointHeadBytes is the size of the frame with which a point begins. A listing reads only that.
const PointHeadBytes = 256

// PointHead is what a listing shows of a point.
type PointHead struct {
	Name                      metadata.ObjectName // stamped with the point's image
	Cluster                   uuid.UUID
	TimeMillis, ExpiresMillis int64
	Keep                      bool // made with --keep, so it is never the horizon
	Partial                   bool // not a consistent cut of all that is backed up
	// These count the cuts, and the bytes that their pointers name. Encode fills them.
	Topics, Partitions, Lagging, Bytes int64
}

// Point is a backup.
type Point struct {
	PointHead
	Image *metadata.Image
	// Cuts has the partitions that are backed up, in the order of PartitionID.Compare.
	Cuts []Cut
	// Defaults are the topic settings that a topic without its own had, by their names for topics.
	// They include brokers' static settings, which the image lacks.
	Defaults map[string]string
}

// Cut is one partition in a point.
type Cut struct {
	metadata.PartitionID
	// Start and End are the log start and the high watermark at the cut. A restore gives these records.
	Start, End int64
	// Pointer is a committed one, no older than the image's. It may reach beyond End, and need not
	// exist if Start equals End.
	Pointer metadata.Pointer
	Lagging bool // the archive did not reach the cut, so the point is partial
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

// Encode sorts the cuts, fills the head's counts, and returns the object for PointKey(p.Name).
func (p *Point) Encode() ([]byte, error) {
	var image bytes.Buffer
	if err := p.Image.WriteSnapshot(&image); err != nil {
		return nil, err
	}
	slices.SortFunc(p.Cuts, func(a, b Cut) int { return a.Compare(b.PartitionID) })
	p.Topics, p.Partitions, p.Lagging, p.Bytes = 0, int64(len(p.Cuts)), 0, 0
	e := newFrame(magicPoint, PointKey(p.Name))
	e.count(len(p.Cuts))
	for i, c := range p.Cuts {
		if i == 0 || c.Topic != p.Cuts[i-1].Topic {
			p.Topics++
		}
		if c.Lagging {
			p.Lagging++
		}
		p.Bytes += c.Pointer.Bytes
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
	e.flag(h.Keep)
	e.flag(h.Partial)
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
		Topics: d.int(), Partitions: d.int(), Lagging: d.int(), Bytes: d.int(), Keep: d.flag(), Partial: d.flag(),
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
