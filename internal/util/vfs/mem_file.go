package vfs

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// ErrStaleFile reports that the file was opened before a simulated power loss, or by a process that
// has since been killed.
var ErrStaleFile = errors.New("file belongs to a process that ended")

const (
	pageSize   = 4096
	sectorSize = 512 // a disk writes a sector whole or not at all
)

// inode is a file in memory. A reader sees data, followed by zeros up to size, so a preallocated
// file needs no memory. The simulated disk has the same content, except that its size is synced and
// that the pages in dirty and lost differ. Those pages are also followed by implicit zeros.
type inode struct {
	mu      sync.RWMutex
	data    []byte
	size    int64
	synced  int64            // size on disk
	dirty   map[int64][]byte // by page number: the content on disk, until the next sync
	lost    map[int64][]byte // pages that a failed sync marked clean without writing them
	perm    fs.FileMode
	modTime time.Time
	links   int
	opens   int
}

func (i *inode) info(name string) memInfo {
	i.mu.RLock()
	defer i.mu.RUnlock()
	return memInfo{name: name, size: i.size, mode: i.perm, modTime: i.modTime}
}

// markDirtyLocked records the content on disk of the pages that hold [from, to) before they are
// changed.
func (i *inode) markDirtyLocked(from, to int64) {
	if from >= to {
		return
	}
	if i.dirty == nil {
		i.dirty = map[int64][]byte{}
	}
	for p := from / pageSize; p <= (to-1)/pageSize; p++ {
		if _, ok := i.dirty[p]; ok {
			continue
		}
		if old, ok := i.lost[p]; ok { // the whole page will be written by the next sync
			i.dirty[p] = old
			delete(i.lost, p)
			continue
		}
		end := min((p+1)*pageSize, int64(len(i.data)), i.synced)
		i.dirty[p] = slices.Clone(i.data[min(p*pageSize, end):end])
	}
}

// truncate sets the size and returns by how many bytes the file grew; negative when it shrank.
func (i *inode) truncate(size int64) int64 {
	i.mu.Lock()
	defer i.mu.Unlock()
	old := i.size
	i.markDirtyLocked(size, old)
	if size < int64(len(i.data)) {
		i.data = slices.Clone(i.data[:size]) // what was truncated must not show when the file grows again
	}
	i.size = size
	return size - old
}

// allocateLocked extends data with zeros to at least n bytes. It doubles the capacity, because
// append's smaller steps would copy a large file many times.
func (i *inode) allocateLocked(n int64) {
	if n > int64(cap(i.data)) {
		grown := make([]byte, n, max(n, 2*int64(cap(i.data))))
		copy(grown, i.data)
		i.data = grown
	} else if n > int64(len(i.data)) {
		i.data = i.data[:n]
	}
}

func allZeros(b []byte) bool { return len(b) == 0 || b[0] == 0 && bytes.Equal(b[1:], b[:len(b)-1]) }

func (i *inode) write(b []byte, off int64, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	end := off + int64(len(b))
	i.markDirtyLocked(off, end)
	if off < int64(len(i.data)) || !allZeros(b) {
		i.allocateLocked(end)
		copy(i.data[off:], b)
	}
	i.size, i.modTime = max(i.size, end), now
}

func (i *inode) sync() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.synced = i.size
	i.dirty = nil
}

// syncPrefix writes the pages that hold the first n bytes, and a size that includes them.
func (i *inode) syncPrefix(n int64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.synced = min(i.size, max(i.synced, n))
	maps.DeleteFunc(i.dirty, func(page int64, _ []byte) bool { return page*pageSize < n || page*pageSize >= i.size })
}

// loseDirtyPages marks the dirty pages as clean without writing them, as Linux may do after a write
// error.
func (i *inode) loseDirtyPages() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.lost == nil {
		i.lost = map[int64][]byte{}
	}
	maps.Copy(i.lost, i.dirty)
	i.dirty = nil
}

// countOpen counts an opening (1) or closing (-1) and returns the bytes that became free.
func (i *inode) countOpen(n int) int64 {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.opens += n
	return i.freedLocked()
}

func (i *inode) unlink() int64 {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.links--
	return i.freedLocked()
}

func (i *inode) freedLocked() int64 {
	if i.links > 0 || i.opens > 0 {
		return 0
	}
	return i.size
}

// afterPowerLoss returns the state of the file after a power loss.
func (i *inode) afterPowerLoss(k survivalChooser) *inode {
	i.mu.Lock()
	defer i.mu.Unlock()
	size := i.synced
	if k.keeps() {
		size = i.size
		if size > i.synced && k.rng.IntN(2) == 0 {
			size = i.synced + k.rng.Int64N(size-i.synced)
		}
	}
	stored := int64(len(i.data)) // only zeros follow, in the cache and on the disk
	for _, pages := range []map[int64][]byte{i.dirty, i.lost} {
		for p, onDisk := range pages {
			if len(onDisk) > 0 {
				stored = max(stored, p*pageSize+int64(len(onDisk)))
			}
		}
	}
	stored = min(stored, size)
	out := make([]byte, stored)
	copy(out, i.data)
	restore := func(p int64, onDisk []byte, from int64) {
		page := out[min(p*pageSize, stored):min((p+1)*pageSize, stored)]
		from = min(from, int64(len(page)))
		clear(page[from:])
		if from < int64(len(onDisk)) {
			copy(page[from:], onDisk[from:])
		}
	}
	for _, p := range slices.Sorted(maps.Keys(i.dirty)) {
		kept := int64(0) // bytes of the page that reached the disk
		if k.keeps() {
			kept = pageSize
			if k.rng.IntN(3) == 0 {
				kept = k.rng.Int64N(pageSize) / sectorSize * sectorSize // torn
			}
		}
		// Bytes beyond the file's current end were never written, so they cannot reach the disk.
		restore(p, i.dirty[p], min(kept, max(0, i.size-p*pageSize)))
	}
	for p, onDisk := range i.lost {
		restore(p, onDisk, 0)
	}
	return &inode{data: out, size: size, synced: size, perm: i.perm, modTime: i.modTime, links: 1}
}

// memFile is an open file of Mem.
type memFile struct {
	m          *Mem
	node       *inode
	name       string
	flag       int
	generation int64
	closed     atomic.Bool
}

func (f *memFile) check(op string, need int) error {
	switch {
	case f.closed.Load():
		return pathError(op, f.name, fs.ErrClosed)
	case f.generation != f.m.generation.Load():
		return pathError(op, f.name, ErrStaleFile)
	case need == os.O_WRONLY && f.flag&(os.O_WRONLY|os.O_RDWR) == 0, need == os.O_RDONLY && f.flag&os.O_WRONLY != 0:
		return pathError(op, f.name, syscall.EBADF)
	}
	return nil
}

func (f *memFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.check("read", os.O_RDONLY); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, pathError("read", f.name, syscall.EINVAL)
	}
	f.node.mu.RLock()
	defer f.node.mu.RUnlock()
	if off > f.node.size || len(p) == 0 {
		return 0, eofIf(len(p) > 0)
	}
	n := int(min(int64(len(p)), f.node.size-off))
	stored := copy(p, f.node.data[min(off, int64(len(f.node.data))):])
	clear(p[stored:n])
	return n, eofIf(n < len(p))
}

func eofIf(short bool) error {
	if short {
		return io.EOF
	}
	return nil
}

func (f *memFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.check("write", os.O_WRONLY); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, pathError("write", f.name, syscall.EINVAL)
	}
	if len(p) == 0 {
		return 0, nil
	}
	size, _ := f.Size()
	if grow := off + int64(len(p)) - size; grow > 0 {
		if fit := f.m.reserveSpace(grow); fit < grow {
			p = p[:max(0, int64(len(p))-(grow-fit))]
			if len(p) > 0 {
				f.node.write(p, off, f.m.wall())
			} else {
				f.m.reserveSpace(-fit)
			}
			return len(p), pathError("write", f.name, syscall.ENOSPC)
		}
	}
	f.node.write(p, off, f.m.wall())
	return len(p), nil
}

func (f *memFile) Writev(bufs [][]byte, off int64) (int, error) {
	done := 0
	for _, b := range bufs {
		n, err := f.WriteAt(b, off+int64(done))
		done += n
		if err != nil {
			return done, err
		}
	}
	return done, nil
}

func (f *memFile) Sync() error {
	if err := f.check("fdatasync", -1); err != nil {
		return err
	}
	f.node.sync()
	return nil
}

func (f *memFile) SyncPrefix(n int64) (bool, error) {
	if err := f.check("msync", os.O_WRONLY); err != nil {
		return true, err
	}
	f.node.syncPrefix(n)
	return true, nil
}

// WriteBack makes nothing durable: the bytes may be in the disk's cache when the power fails.
func (f *memFile) WriteBack(_, _ int64) error { return f.check("sync_file_range", os.O_WRONLY) }

// DropCache replaces the pages that a failed sync left in the cache with what the disk holds.
func (f *memFile) DropCache(off int64) { f.Evict(off, math.MaxInt64-off) }

func (f *memFile) Cached(int64) bool { return true }

func (f *memFile) CachedUntil(_, end int64) int64 { return end }

func (f *memFile) Prefetch(_, _ int64) {}

// Evict is DropCache for a range.
func (f *memFile) Evict(off, n int64) {
	i := f.node
	i.mu.Lock()
	defer i.mu.Unlock()
	for p, onDisk := range i.lost {
		if p >= off/pageSize && p*pageSize < off+n {
			end := min((p+1)*pageSize, i.size)
			i.allocateLocked(end)
			page := i.data[min(p*pageSize, end):end]
			clear(page[copy(page, onDisk):])
			delete(i.lost, p)
		}
	}
}

func (f *memFile) Truncate(size int64) error {
	if err := f.check("truncate", os.O_WRONLY); err != nil {
		return err
	}
	if size < 0 {
		return pathError("truncate", f.name, syscall.EINVAL)
	}
	f.m.used.Add(f.node.truncate(size)) // growing makes a hole, which cannot fail
	return nil
}

func (f *memFile) Size() (int64, error) {
	if err := f.check("stat", -1); err != nil {
		return 0, err
	}
	f.node.mu.RLock()
	defer f.node.mu.RUnlock()
	return f.node.size, nil
}

func (f *memFile) Name() string { return f.name }

// Preallocate does nothing in memory.
func (f *memFile) Preallocate(int64, int64) error { return nil }

func (f *memFile) PreallocationHelps() bool { return true }

func (f *memFile) CacheBlockSize() int64 { return 16 << 10 }

func (f *memFile) OSFile() *os.File { return nil }

func (f *memFile) Map(n int64) (Mapping, error) {
	if err := f.check("mmap", os.O_RDONLY); err != nil {
		return nil, err
	}
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	if n > f.node.size {
		return nil, pathError("mmap", f.name, io.ErrUnexpectedEOF) // the real one would fault when it is read
	}
	f.node.allocateLocked(f.node.size) // so that a write within the file does not move the mapped bytes
	return memMapping(f.node.data[:n:n]), nil
}

func (f *memFile) Close() error {
	if f.closed.Swap(true) {
		return pathError("close", f.name, fs.ErrClosed)
	}
	freed := f.node.countOpen(-1)
	if f.generation == f.m.generation.Load() {
		f.m.reserveSpace(-freed)
	}
	return nil
}

func (f *memFile) loseDirty() { f.node.loseDirtyPages() }

type memMapping []byte

func (m memMapping) Bytes() []byte { return m }
func (m memMapping) Close() error  { return nil }
