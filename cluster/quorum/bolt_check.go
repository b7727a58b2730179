package quorum

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"

	"github.com/karstlog/karst/internal/util/vfs"
)

// bbolt panics on a corrupt page. While it opens a file, it does so in its own goroutine, where the
// panic cannot be recovered. So the tree is checked before bbolt opens the file. Every reachable
// page must be inside the file, carry its own id, be referenced once, and have its keys sorted and
// within the page. The layout is bbolt's version 2, in the machine's byte order:
//
//	page    id u64 · flags u16 · count u16 · overflow u32, then count elements, then keys and values
//	branch  pos u32 · key size u32 · page u64 (pos counts from the element)
//	leaf    flags u32 · pos u32 · key size u32 · value size u32
//	meta    magic u32 · version u32 · page size u32 · flags u32 · root page u64 · sequence u64 · free list u64 ·
//	        high water u64 · transaction u64 · FNV-1a of all that
//	bucket  (a leaf's value) root page u64 · sequence u64 · when root is 0: a page
const (
	boltMagic      = 0xed0cdaed
	boltHeader     = 16
	boltElement    = 16
	boltBranch     = 1
	boltLeaf       = 2
	boltBucketFlag = 1
	boltMaxDepth   = 64
)

type boltMeta struct {
	pageSize           int64
	root, top, version uint64 // top: pages from here on are not in use; version: the transaction
}

// boltCheck holds the state of checking the pages of one bbolt file.
type boltCheck struct {
	file *os.File
	size int64
	meta boltMeta
	seen map[uint64]struct{}
}

// checkBolt validates a file's page structure, not its values. A missing or empty file is valid.
func checkBolt(path string) error {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := awaitLock(path, func() error { return vfs.LockShared(f) }); err != nil {
		return err // a file that another process is writing would look corrupt
	}
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	c := &boltCheck{file: f, size: info.Size(), seen: map[uint64]struct{}{}}
	if c.meta, err = c.readMeta(); err != nil {
		return err
	}
	return c.checkPage(c.meta.root, keyRange{}, 0)
}

// readMeta returns the newer of the two meta pages that are intact. The second meta page is at the
// offset of one page size.
func (c *boltCheck) readMeta() (boltMeta, error) {
	var best boltMeta
	for _, at := range append([]int64{0}, pageSizes()...) {
		var b [boltHeader + 64]byte
		if _, err := c.file.ReadAt(b[:], at); errors.Is(err, io.EOF) {
			continue // the file ends before this offset
		} else if err != nil {
			return best, err
		}
		m, ok := parseBoltMeta(b[boltHeader:])
		if ok && (at == 0 || at == m.pageSize) && m.version >= best.version {
			best = m
		}
	}
	if best.pageSize == 0 {
		return best, errors.New("neither meta page of the bbolt database file is valid")
	}
	return best, nil
}

func pageSizes() []int64 {
	var out []int64
	for shift := range 15 {
		out = append(out, 1024<<shift)
	}
	return out
}

func parseBoltMeta(b []byte) (boltMeta, bool) {
	e := binary.NativeEndian
	h := fnv.New64a()
	h.Write(b[:56])
	m := boltMeta{
		pageSize: int64(e.Uint32(b[8:])), root: e.Uint64(b[16:]), top: e.Uint64(b[40:]), version: e.Uint64(b[48:]),
	}
	return m, e.Uint32(b) == boltMagic && e.Uint32(b[4:]) == 2 && e.Uint64(b[56:]) == h.Sum64() && m.pageSize > 0
}

// keyRange are the keys that a page may hold: from <= key < before, nil for no bound.
type keyRange struct{ from, before []byte }

// checkPage checks a page and all pages below it in the tree.
func (c *boltCheck) checkPage(id uint64, keys keyRange, depth int) error {
	if depth > boltMaxDepth {
		return fmt.Errorf("database page %d is at tree depth %d, but the maximum is %d", id, depth, boltMaxDepth)
	}
	b, err := c.readPage(id)
	if err != nil {
		return err
	}
	switch flags := binary.NativeEndian.Uint16(b[8:]); flags {
	case boltBranch:
		return c.checkBranch(id, b, keys, depth)
	case boltLeaf:
		return c.checkLeaf(id, b, keys, depth)
	default:
		return fmt.Errorf("database page %d has invalid flags %#x: expected a branch page or a leaf page", id, flags)
	}
}

// readPage returns a page together with its overflow pages.
func (c *boltCheck) readPage(id uint64) ([]byte, error) {
	if id < 2 || id >= c.meta.top {
		return nil, fmt.Errorf("invalid database page number %d: expected at least 2 and less than %d", id, c.meta.top)
	}
	var head [boltHeader]byte
	if _, err := c.file.ReadAt(head[:], int64(id)*c.meta.pageSize); err != nil {
		return nil, fmt.Errorf("page %d: %w", id, noEOF(err))
	}
	if self := binary.NativeEndian.Uint64(head[:]); self != id {
		return nil, fmt.Errorf("database page %d has the wrong page number (%d) in its header", id, self)
	}
	pages := uint64(binary.NativeEndian.Uint32(head[12:])) + 1
	if id+pages > c.meta.top || int64(id+pages)*c.meta.pageSize > c.size {
		return nil, fmt.Errorf("truncated database: page %d spans %d pages and extends past the end", id, pages)
	}
	for p := id; p < id+pages; p++ {
		if _, twice := c.seen[p]; twice {
			return nil, fmt.Errorf("database page %d is used twice", p)
		}
		c.seen[p] = struct{}{}
	}
	b := make([]byte, int64(pages)*c.meta.pageSize)
	if _, err := c.file.ReadAt(b, int64(id)*c.meta.pageSize); err != nil {
		return nil, fmt.Errorf("page %d: %w", id, noEOF(err))
	}
	return b, nil
}

func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

func (c *boltCheck) checkBranch(id uint64, b []byte, keys keyRange, depth int) error {
	list, err := parsePageElements(b, boltBranch, keys)
	if err == nil && len(list) == 0 {
		err = errors.New("the database page has no elements")
	}
	if err != nil {
		return fmt.Errorf("branch page %d: %w", id, err)
	}
	for i, e := range list {
		child := keyRange{e.key, keys.before}
		if i+1 < len(list) {
			child.before = list[i+1].key
		}
		if err := c.checkPage(e.page, child, depth+1); err != nil {
			return err
		}
	}
	return nil
}

func (c *boltCheck) checkLeaf(id uint64, b []byte, keys keyRange, depth int) error {
	list, err := parsePageElements(b, boltLeaf, keys)
	if err != nil {
		return fmt.Errorf("leaf page %d: %w", id, err)
	}
	for _, e := range list {
		if e.flags&boltBucketFlag == 0 {
			continue
		}
		if err := c.checkBucket(e.value, depth); err != nil {
			return fmt.Errorf("bucket %q on page %d: %w", e.key, id, err)
		}
	}
	return nil
}

// checkBucket checks a nested bucket, which is either a tree of its own or stored inline in its
// parent's leaf.
func (c *boltCheck) checkBucket(value []byte, depth int) error {
	if len(value) < boltHeader {
		return errors.New("the database bucket is truncated and has no header")
	}
	if root := binary.NativeEndian.Uint64(value); root != 0 {
		return c.checkPage(root, keyRange{}, depth+1)
	}
	inline := value[boltHeader:]
	if len(inline) < boltHeader || binary.NativeEndian.Uint16(inline[8:]) != boltLeaf {
		return errors.New("the inline database bucket does not contain a leaf page")
	}
	_, err := parsePageElements(inline, boltLeaf, keyRange{})
	return err
}

type boltItem struct {
	key, value []byte
	page       uint64 // the child page; only in a branch page
	flags      uint32 // only in a leaf page
}

// parsePageElements reads the elements of a page, and checks that they lie within the page and that
// their keys are sorted and within bounds.
func parsePageElements(b []byte, kind uint16, keys keyRange) ([]boltItem, error) {
	e := binary.NativeEndian
	count := int(e.Uint16(b[10:]))
	if boltHeader+count*boltElement > len(b) {
		return nil, fmt.Errorf("the database page cannot hold %d elements in %d bytes", count, len(b))
	}
	out := make([]boltItem, count)
	for i := range out {
		at := boltHeader + i*boltElement
		h := b[at : at+boltElement]
		var pos, keySize, valueSize uint64
		if kind == boltBranch {
			pos, keySize, out[i].page = uint64(e.Uint32(h)), uint64(e.Uint32(h[4:])), e.Uint64(h[8:])
		} else {
			out[i].flags, pos = e.Uint32(h), uint64(e.Uint32(h[4:]))
			keySize, valueSize = uint64(e.Uint32(h[8:])), uint64(e.Uint32(h[12:]))
		}
		start := uint64(at) + pos
		if start+keySize+valueSize > uint64(len(b)) {
			return nil, fmt.Errorf("element %d extends beyond its page", i)
		}
		out[i].key = b[start : start+keySize]
		out[i].value = b[start+keySize : start+keySize+valueSize]
		if i > 0 && bytes.Compare(out[i-1].key, out[i].key) >= 0 {
			return nil, fmt.Errorf("database key %d is out of order", i)
		}
		if bytes.Compare(out[i].key, keys.from) < 0 || keys.before != nil && bytes.Compare(out[i].key, keys.before) >= 0 {
			return nil, fmt.Errorf("database key %d is outside the page's key range", i)
		}
	}
	return out, nil
}
