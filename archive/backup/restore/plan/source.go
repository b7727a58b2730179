package plan

import (
	"cmp"
	"math"
	"slices"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

// Source is what a restore reads: all of Point, and with --exact what Next has beyond it, up to the
// first batch that is later than UntilMillis. Either point may be nil.
//
// Timestamps are the producers' own. So they are not asked about what Point has: one record from
// the future would cut off everything after it. Point also has what was deleted before Next.
type Source struct {
	Point, Next *archive.Point
	UntilMillis int64
}

// Main is the point whose settings, users and rights are restored.
func (s Source) Main() *archive.Point { return cmp.Or(s.Point, s.Next) }

// Last is the newer point.
func (s Source) Last() *archive.Point { return cmp.Or(s.Next, s.Point) }

func (s Source) points() []*archive.Point {
	return slices.DeleteFunc([]*archive.Point{s.Point, s.Next}, func(p *archive.Point) bool { return p == nil })
}

// Topic is a topic of a source.
type Topic struct {
	*metadata.Topic
	In *archive.Point // the first point that has it, or the one with which its backup began
}

// Topic finds a topic by its name. One that was itself being restored does not count.
func (s Source) Topic(name string) (Topic, bool) {
	for _, p := range s.points() {
		t, ok := p.Image.Topic(name)
		if !ok || beingRestored(t) {
			continue
		}
		if later, ok := s.Last().Image.TopicByID(t.ID); ok { // it may have gained partitions
			if t = later; !(Topic{t, p}).BackedUp() && (Topic{t, s.Last()}).BackedUp() {
				p = s.Last()
			}
		}
		return Topic{t, p}, true
	}
	return Topic{}, false
}

func beingRestored(t *metadata.Topic) bool {
	return slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return p.Copying != nil && p.Copying.Hold })
}

// names lists the topics of both points.
func (s Source) names() (names []string) {
	for _, p := range s.points() {
		for t := range p.Image.Topics() {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// BackedUp reports whether the topic was part of the cut. Otherwise the source has only what had
// been uploaded, if anything.
func (t Topic) BackedUp() bool {
	_, ok := t.In.Cut(metadata.PartitionID{Topic: t.ID})
	return ok
}

// Stored reports whether the topic was backed up or has anything in the store.
func (t Topic) Stored() bool {
	for i := range t.Partitions {
		if t.In.Pointer(metadata.PartitionID{Topic: t.ID, Partition: int32(i)}).Exists() {
			return true
		}
	}
	return t.BackedUp()
}

// Span is a range of offsets in one catalog.
type Span struct {
	Pointer    metadata.Pointer
	Start, End int64
	// UntilMillis ends the copy at the first batch with a later timestamp.
	UntilMillis int64
}

// Take returns the batches up to the first that is too late, and whether there is such a one.
func (s Span) Take(batches []byte) (taken []byte, stopped bool) {
	for b, rest, err := batch.Next(batches); err == nil; b, rest, err = batch.Next(rest) {
		if b.MaxTimestamp() > s.UntilMillis {
			return batches[:len(batches)-len(rest)-len(b)], true
		}
	}
	return batches, false
}

// Part is what one partition copies: Cut, and then Later. Each may be empty.
type Part struct {
	ID         metadata.PartitionID // in the backup
	Cut, Later Span
	// Broken says that records between the two were deleted, so that Later is left empty.
	Broken bool
}

// Part returns what a partition copies.
func (s Source) Part(topic uuid.UUID, partition int32) Part {
	p := Part{ID: metadata.PartitionID{Topic: topic, Partition: partition}}
	p.Cut, p.Later = spanOf(s.Point, p.ID, math.MaxInt64), spanOf(s.Next, p.ID, s.UntilMillis)
	if s.Point == nil || savedNothing(s.Point, p.ID) {
		p.Cut.Start, p.Cut.End = p.Later.Start, p.Later.Start
	}
	if p.Later.Pointer.Exists() { // it may still have what DeleteRecords has hidden since
		p.Later.Start = p.Later.Pointer.Start
	}
	p.Broken = p.Later.Start > p.Cut.End
	p.Later.Start = p.Cut.End
	if p.Broken || p.Later.End < p.Cut.End {
		p.Later.End = p.Cut.End
	}
	return p
}

// savedNothing reports whether a point knows a topic, and has saved nothing of this partition of it.
func savedNothing(p *archive.Point, id metadata.PartitionID) bool {
	t, ok := p.Image.TopicByID(id.Topic)
	return ok && !(Topic{t, p}).BackedUp() && !p.Pointer(id).Exists()
}

func spanOf(p *archive.Point, id metadata.PartitionID, until int64) Span {
	if p == nil {
		return Span{}
	}
	pointer := p.Pointer(id)
	s := Span{Pointer: pointer, Start: pointer.Start, End: pointer.End, UntilMillis: until}
	if c, ok := p.Cut(id); ok {
		s.Start, s.End = c.Start, c.End
	}
	if s.Start >= s.End { // the pointer may end anywhere
		return Span{Start: s.End, End: s.End, UntilMillis: until}
	}
	return s
}

// LastEpoch is the highest leader epoch that a copied batch can have.
func (p Part) LastEpoch() metadata.LeaderEpoch {
	return max(0, p.Cut.Pointer.LastEpoch, p.Later.Pointer.LastEpoch)
}

// LeftBytes estimates what a log that ends at end has yet to copy.
func (p Part) LeftBytes(end int64) (bytes int64) {
	for _, s := range []Span{p.Cut, p.Later} {
		if left, all := s.End-max(end, s.Start), s.Pointer.End-s.Pointer.Start; left > 0 && all > 0 {
			bytes += int64(float64(s.Pointer.Bytes) * min(1, float64(left)/float64(all)))
		}
	}
	return bytes
}
