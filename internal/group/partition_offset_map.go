package group

import (
	"iter"
	"slices"
)

// offsetPages maps a topic's partitions to offsets. A group usually has an offset in every
// partition, so neighbouring partitions share a slice (a page), which takes less than half the
// memory of a map. A single slice would be long for a group that reads only a partition with a high
// number.
type offsetPages struct {
	pages SmallMap[int32, []packedOffset] // by first partition; a gap is a zero packedOffset
	count int
}

const pageMask = 15 // the bits of a partition number that are its index in a page

func (p packedOffset) isSet() bool { return p.offsetDetails != nil }

func (p *offsetPages) Len() int { return p.count }

func (p *offsetPages) Lookup(partition int32) (packedOffset, bool) {
	page, i := p.pages.Get(partition&^pageMask), int(partition&pageMask)
	if i >= len(page) {
		return packedOffset{}, false
	}
	return page[i], page[i].isSet()
}

func (p *offsetPages) Set(partition int32, o packedOffset) {
	page, i := p.pages.Get(partition&^pageMask), int(partition&pageMask)
	if i >= len(page) {
		page = append(make([]packedOffset, 0, i+1), page...)[:i+1]
		p.pages.Set(partition&^pageMask, page)
	}
	if !page[i].isSet() {
		p.count++
	}
	page[i] = o
}

func (p *offsetPages) Delete(partition int32) {
	if _, ok := p.Lookup(partition); !ok {
		return
	}
	p.count--
	page := p.pages.Get(partition &^ pageMask)
	page[partition&pageMask] = packedOffset{}
	if !slices.ContainsFunc(page, packedOffset.isSet) {
		p.pages.Delete(partition &^ pageMask)
	}
}

// All yields the offsets in no order.
func (p *offsetPages) All() iter.Seq2[int32, packedOffset] {
	return func(yield func(int32, packedOffset) bool) {
		for first, page := range p.pages.All() {
			for i, o := range page {
				if o.isSet() && !yield(first+int32(i), o) {
					return
				}
			}
		}
	}
}
