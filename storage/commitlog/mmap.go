package commitlog

import (
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/vfs"
)

const (
	// maxMappings stays far below vm.max_map_count, and within 270 GiB of address space.
	maxMappings = 128
	// roundBytes is how many mapped bytes readers may touch before all mappings are retired. The time
	// between two such retirements is called a round.
	roundBytes = 32 << 20
	// touchBytes is our estimate of how many bytes the kernel maps for one page fault.
	touchBytes = 128 << 10
	// growthBytes is how far a mapping reaches beyond the end of its file, so that it covers later
	// appends.
	growthBytes = 64 << 20
	// eagerMapBytes is the read size from which a file is mapped on its first read. A smaller read
	// maps the file only if it is not the file's first read since all mappings were last retired.
	eagerMapBytes = 64 << 10
)

// mappings manages the memory mappings of .log files. Fetches send records from them, so that all
// partitions of a response are sent with one system call and one copy. A reader that gets no
// mapping uses pread.
//
// Mapping every file permanently would be simpler. But mapped pages count as the process's resident
// memory, and their page tables last as long as the mapping. So there are at most maxMappings, and
// they are assigned in rounds: when readers have touched roundBytes, all mappings are retired, and
// the files that are busy at that time get new ones. The addresses of a retired mapping stay valid
// until its last reader releases it.
type mappings struct {
	round      atomic.Uint32
	touched    atomic.Int64 // bytes that readers have touched since all mappings were last retired
	open       atomic.Int32 // number of mappings, including retired ones that a reader still holds
	mmapFailed atomic.Bool  // an mmap call has failed since all mappings were last retired

	mu struct {
		sync.Mutex
		made []*mapping // the mappings made since all mappings were last retired
	}
}

// mapping is a read-only view of a whole segment file. Only the bytes of a Slice are read from it,
// and Karst never truncates those away. Reading them can still fault, if the disk fails or another
// program truncates the file.
type mapping struct {
	all     *mappings
	slot    *mapSlot
	bytes   []byte
	users   atomic.Int32    // one for each reader, and one for the file until the mapping is retired
	touched []atomic.Uint32 // a bitmap with one bit for each touchBytes of the file
}

// mapSlot is where an open file keeps its mapping.
type mapSlot struct {
	current atomic.Pointer[mapping]
	// One more than the number of the last round (see roundBytes) in which a reader asked for a
	// mapping.
	requestedIn atomic.Uint32
}

// acquire returns a mapping that covers the n bytes at pos, or nil. The caller keeps the file open
// until it has released the mapping.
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
		if slot.requestedIn.Swap(round) == round || n >= eagerMapBytes {
			m = all.create(file, end)
		}
	}
	if m != nil {
		n = m.recordRead(pos, end)
	}
	// Reads that got no mapping also count towards roundBytes, the limit at which all mappings are
	// retired. Otherwise that limit might never be reached, and idle files would keep all mappings.
	if n > 0 && all.touched.Add(int64(n)) > roundBytes {
		all.retireAll()
	}
	return m
}

// create maps a file that has at least end bytes, or returns nil. The caller releases the mapping.
func (all *mappings) create(file *resource[vfs.File], end int64) *mapping {
	f := zeroCopyFile(file.v)
	if f == nil || all.mmapFailed.Load() || all.open.Load() >= maxMappings {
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
		all.mmapFailed.Store(true)
		return nil
	}
	m.touched = make([]atomic.Uint32, len(m.bytes)/touchBytes/32+1)
	m.users.Store(2)
	all.mu.Lock()
	defer all.mu.Unlock()
	if m.slot.current.CompareAndSwap(nil, m) {
		all.mu.made = append(all.mu.made, m)
	} else { // another reader has mapped the file meanwhile, so this mapping serves only one read
		m.users.Store(1)
	}
	return m
}

func (all *mappings) retireAll() {
	if all.touched.Swap(0) <= roundBytes {
		return // another reader has already retired the mappings
	}
	all.round.Add(1)
	all.mmapFailed.Store(false)
	all.mu.Lock()
	made := all.mu.made
	all.mu.made = nil
	all.mu.Unlock()
	for _, m := range made {
		m.end()
	}
}

// end retires the file's current memory mapping, so that the kernel can drop its pages from the
// page cache. The next reader makes a new mapping.
func (s *mapSlot) end() {
	if m := s.current.Load(); m != nil {
		m.end()
	}
}

// end takes the mapping away from its file, so that it gets no new readers. The addresses stay
// valid for the readers that hold it.
func (m *mapping) end() {
	if !m.slot.current.CompareAndSwap(m, nil) {
		return
	}
	if m.users.Load() > 1 { // a client that does not read its socket could keep the pages resident for long
		releaseResidentPages(m.bytes)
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

// recordRead records a read of the bytes [pos, end), and estimates how much resident memory that
// read adds.
func (m *mapping) recordRead(pos, end int64) (added int) {
	for i := pos / touchBytes; i*touchBytes < end; i++ {
		word, bit := &m.touched[i/32], uint32(1)<<(i%32)
		if word.Load()&bit == 0 {
			word.Or(bit)
			added += touchBytes
		}
	}
	return added
}
