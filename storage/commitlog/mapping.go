package commitlog

import (
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/vfs"
)

const (
	// maxMappings keeps far below vm.max_map_count, and within 270 GiB of addresses.
	maxMappings = 128
	// roundBytes is how much readers may touch before all mappings end. Mapped pages count as the
	// process's resident memory, and their page tables last as long as the mapping.
	roundBytes = 32 << 20
	// touchBytes is how much the kernel is taken to map for one fault.
	touchBytes = 128 << 10
	// growthBytes is how far a mapping reaches beyond its file's end.
	growthBytes = 64 << 20
	// mapAtOnceBytes is the size from which one read pays for a mapping. Smaller ones get it at the
	// file's second read in a round.
	mapAtOnceBytes = 64 << 10
)

// mappings are the segment files that fetches read through memory. They are handed out in rounds,
// so that they go to the files that are busy now. A reader that gets none uses pread.
type mappings struct {
	round   atomic.Uint32
	touched atomic.Int64 // bytes, in this round
	open    atomic.Int32 // includes those of earlier rounds that a reader still holds
	refused atomic.Bool  // the system has refused one in this round

	mu struct {
		sync.Mutex
		made []*mapping // in this round
	}
}

// mapping is a read-only view of a whole segment file. Only bytes of a Slice are read from it, and
// Karst never cuts those from a file. They can fault all the same, if the disk fails or another
// program cuts the file.
type mapping struct {
	all     *mappings
	slot    *mapSlot
	bytes   []byte
	users   atomic.Int32    // the readers, and slot until the mapping ends
	touched []atomic.Uint32 // a bit for each touchBytes
}

// mapSlot is where an open file keeps its mapping.
type mapSlot struct {
	current     atomic.Pointer[mapping]
	requestedIn atomic.Uint32 // the last round in which a reader asked for one, plus one
}

// acquire returns a mapping with the n bytes at pos, or nil. The caller holds the file open until
// it has released the mapping.
func (all *mappings) acquire(file *resource[vfs.File], pos int64, n int) *mapping {
	slot, end := &file.mapped, pos+int64(n)
	m := slot.current.Load()
	if m != nil && end > int64(len(m.bytes)) {
		m.end()
		m = nil
	}
	if m == nil || !m.retain() {
		round := all.round.Load() + 1
		m = nil
		if slot.requestedIn.Swap(round) == round || n >= mapAtOnceBytes {
			m = all.create(file, end)
		}
	}
	if m != nil {
		n = m.touch(pos, end)
	}
	// Reads without a mapping count too, or idle files could keep all of them.
	if n > 0 && all.touched.Add(int64(n)) > roundBytes {
		all.endRound()
	}
	return m
}

// create maps a file of at least end bytes, and holds the mapping.
func (all *mappings) create(file *resource[vfs.File], end int64) *mapping {
	f := file.v.Sendfile()
	if f == nil || all.refused.Load() || all.open.Load() >= maxMappings {
		return nil
	}
	size, err := file.v.Size()
	if err != nil || size < end {
		return nil
	}
	if all.open.Add(1) > maxMappings {
		all.open.Add(-1)
		return nil
	}
	m := &mapping{all: all, slot: &file.mapped}
	if m.bytes, err = mapFile(f, size+growthBytes); err != nil {
		all.open.Add(-1)
		all.refused.Store(true)
		return nil
	}
	m.touched = make([]atomic.Uint32, len(m.bytes)/touchBytes/32+1)
	m.users.Store(2)
	all.mu.Lock()
	defer all.mu.Unlock()
	if m.slot.current.CompareAndSwap(nil, m) {
		all.mu.made = append(all.mu.made, m)
	} else { // another reader was quicker, so this one serves a single read
		m.users.Store(1)
	}
	return m
}

func (all *mappings) endRound() {
	if all.touched.Swap(0) <= roundBytes {
		return // another reader has ended it
	}
	all.round.Add(1)
	all.refused.Store(false)
	all.mu.Lock()
	made := all.mu.made
	all.mu.made = nil
	all.mu.Unlock()
	for _, m := range made {
		m.end()
	}
}

// end takes the file's pages out of the process, so that the kernel can drop them. The next reader
// makes a new mapping.
func (s *mapSlot) end() {
	if m := s.current.Load(); m != nil {
		m.end()
	}
}

// end refuses new readers. The addresses stay valid for those that hold the mapping.
func (m *mapping) end() {
	if !m.slot.current.CompareAndSwap(m, nil) {
		return
	}
	if m.users.Load() > 1 { // a client that does not read could hold it for long
		forgetPages(m.bytes)
	}
	m.release()
}

func (m *mapping) retain() bool {
	for n := m.users.Load(); n > 0; n = m.users.Load() {
		if m.users.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

func (m *mapping) release() {
	if m.users.Add(-1) == 0 {
		unmap(m.bytes)
		m.all.open.Add(-1)
	}
}

// touch returns by how much a read of [pos, end) enlarges the resident memory.
func (m *mapping) touch(pos, end int64) (added int) {
	for i := pos / touchBytes; i*touchBytes < end; i++ {
		word, bit := &m.touched[i/32], uint32(1)<<(i%32)
		if word.Load()&bit == 0 {
			word.Or(bit)
			added += touchBytes
		}
	}
	return added
}
