package journal

import (
	"encoding/binary"

	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/wal"
)

// entry is a run of whole batches and their place in a log. A commit is a list of entries, each with
// these fields in their order. Numbers are zigzag varints, and the name and the batches begin with
// their length.
type entry struct {
	log   string // name of the partition's directory
	base  int64  // base offset of the segment, or released
	pos   int64
	end   int64 // offset after the batches
	bytes []byte
}

// released is the base offset of a release entry. Such an entry has no bytes, and invalidates the
// log's earlier entries.
const released = -1

// appendHead appends an entry without its batches, whose length is size.
func (e *entry) appendHead(p []byte, size int64) []byte {
	p = append(binary.AppendVarint(p, int64(len(e.log))), e.log...)
	for _, n := range [...]int64{e.base, e.pos, e.end, size} {
		p = binary.AppendVarint(p, n)
	}
	return p
}

// nextEntry returns the first entry of a commit, and the rest of the commit.
func nextEntry(p []byte) (entry, []byte, error) {
	ok := true
	number := func(least, most int64) int64 {
		n, size := binary.Varint(p)
		if size <= 0 || n < least || n > most {
			ok = false
			return 0
		}
		p = p[size:]
		return n
	}
	bytes := func() []byte {
		n := number(0, files.MaxSegmentBytes)
		if n > int64(len(p)) {
			ok = false
			return nil
		}
		b := p[:n]
		p = p[n:]
		return b
	}
	const anyOffset = 1<<63 - 1
	e := entry{log: string(bytes())}
	e.base, e.pos, e.end = number(released, anyOffset), number(0, files.MaxSegmentBytes), number(0, anyOffset)
	e.bytes = bytes()
	if !ok {
		return entry{}, nil, wal.ErrMalformed
	}
	return e, p, nil
}
