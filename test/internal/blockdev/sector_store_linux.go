package blockdev

import (
	"bytes"
	"math/rand/v2"
	"slices"
)

const (
	// SectorSize is the unit that a power failure keeps or loses as a whole.
	SectorSize = 512
	pageSize   = 4096
)

var zeros [pageSize]byte

// pages are the contents of a device, by position. A page of zeros takes no memory.
type pages map[int64][]byte

func (ps pages) read(p []byte, at int64) {
	clear(p)
	for len(p) > 0 {
		skip := at % pageSize
		n := min(int64(len(p)), pageSize-skip)
		if page := ps[at-skip]; page != nil {
			copy(p[:n], page[skip:])
		}
		p, at = p[n:], at+n
	}
}

func (ps pages) write(p []byte, at int64) {
	for len(p) > 0 {
		skip := at % pageSize
		n := min(int64(len(p)), pageSize-skip)
		if page := ps[at-skip]; page != nil {
			copy(page[skip:], p[:n])
		} else if !isZero(p[:n]) {
			ps[at-skip] = slices.Concat(zeros[:skip], p[:n], zeros[skip+n:])
		}
		p, at = p[n:], at+n
	}
}

func isZero(p []byte) bool { return bytes.Equal(p, zeros[:len(p)]) }

// Extent is a range of bytes of a device.
type Extent struct{ From, To int64 }

// medium is the contents of a device, with a record of the sectors that a power failure can lose.
type medium struct {
	pages    pages
	cached   bool
	volatile []change // since the last flush, in order
	failed   bool     // power has failed, so flushes have no effect
	reached  int      // how many of volatile were written before power failed
}

// change is a write that has changed a sector.
type change struct {
	at            int64
	before, after [SectorSize]byte
}

// isData reports whether the change writes something other than padding into one of the extents.
func (c *change) isData(in []Extent) bool {
	return !isZero(c.after[:]) && slices.ContainsFunc(in, func(e Extent) bool { return e.From <= c.at && c.at < e.To })
}

func newMedium(cached bool) *medium { return &medium{pages: pages{}, cached: cached} }

func (m *medium) write(p []byte, at int64) {
	for i := 0; m.cached && i < len(p); i += SectorSize {
		c := change{at: at + int64(i), after: [SectorSize]byte(p[i:])}
		m.pages.read(c.before[:], c.at)
		if c.before != c.after {
			m.volatile = append(m.volatile, c)
		}
	}
	m.pages.write(p, at)
}

func (m *medium) flush() {
	if !m.failed {
		m.volatile = m.volatile[:0]
	}
}

// volatileData returns the indexes in volatile of the changes that write data into the extents.
func (m *medium) volatileData(in []Extent) (indexes []int) {
	for i := range m.volatile {
		if m.volatile[i].isData(in) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

func (m *medium) fail() { m.failed, m.reached = true, len(m.volatile) }

// SectorLossOptions determines which volatile sectors survive a power failure.
type SectorLossOptions struct {
	Seed uint64
	Keep float64 // the probability that a sector survives
	// Tear selects data of which at least one sector survives and one is lost, if two are volatile.
	Tear []Extent
}

// TornSectors counts the volatile sectors with data in SectorLossOptions.Tear that survived and
// that were lost.
type TornSectors struct{ Kept, Lost int }

// restore ends a power failure. It undoes all volatile writes, and repeats those that survive.
func (m *medium) restore(l SectorLossOptions) (d TornSectors) {
	for _, c := range slices.Backward(m.volatile) {
		m.pages.write(c.before[:], c.at)
	}
	m.volatile = m.volatile[:m.reached]
	random, keep := rand.New(rand.NewPCG(l.Seed, 0)), make([]bool, m.reached)
	for i := range keep {
		keep[i] = random.Float64() < l.Keep
	}
	torn := m.volatileData(l.Tear)
	order := random.Perm(len(torn))
	if len(torn) >= 2 {
		keep[torn[order[0]]], keep[torn[order[1]]] = true, false
	}
	for i, c := range m.volatile {
		if keep[i] {
			m.pages.write(c.after[:], c.at)
		}
	}
	for _, i := range torn {
		if keep[i] {
			d.Kept++
		} else {
			d.Lost++
		}
	}
	m.volatile, m.failed = nil, false
	return d
}
