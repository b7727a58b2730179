package replica

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/storage/incomplete"
)

// A consumer that asks for a deleted offset gets OFFSET_OUT_OF_RANGE, and continues at the log
// start offset or later. It commits that jump only once it has processed what it had fetched
// before, and may have made further jumps by then. A partition therefore remembers each
// out-of-range read, as the range from its offset to the log start offset at that time.

// maxOutOfRangeReads bounds the number of remembered reads. Those with the lowest offsets are
// dropped first.
const maxOutOfRangeReads = 256

// outOfRangeReads is sorted, and never changes once it is stored.
type outOfRangeReads []incomplete.Range

func (p *Partition) noteOutOfRangeRead(r incomplete.Range) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.outOfRangeReads()
	at, known := slices.BinarySearchFunc(all, r, func(a, b incomplete.Range) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	if !known {
		all = slices.Insert(slices.Clone(all), at, r)
		p.diagnostics.outOfRange.Store(new(all[max(0, len(all)-maxOutOfRangeReads):]))
	}
}

func (p *Partition) outOfRangeReads() outOfRangeReads {
	if all := p.diagnostics.outOfRange.Load(); all != nil {
		return *all
	}
	return nil
}

// OutOfRangeFetchEnd returns one past the highest deleted offset that a consumer has asked this
// replica for since the broker started, or 0.
func (p *Partition) OutOfRangeFetchEnd() int64 {
	if all := p.outOfRangeReads(); len(all) > 0 {
		return all[len(all)-1].From + 1
	}
	return 0
}

// CountSkippedOffsets counts the deleted offsets that a consumer had to skip between the offsets
// from and to. It ignores a jump that begins or ends outside that range, which was another
// consumer's, and a jump over a single offset, which was usually a transaction marker.
func (p *Partition) CountSkippedOffsets(from, to int64) (offsets int64) {
	counted := from
	for _, r := range p.outOfRangeReads() {
		if r.From >= from && r.To <= to && r.To > max(counted, r.From+1) {
			offsets, counted = offsets+r.To-max(counted, r.From), r.To
		}
	}
	return offsets
}
