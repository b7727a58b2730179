package protocol

import (
	"cmp"
	"errors"
	"slices"
	"syscall"
)

const (
	// minMappedBytes is the size from which a file range is sent from its memory mapping instead of
	// being copied. At this size, a write with the most ranges allowed is as large as a full
	// buffer.
	minMappedBytes = 512
	// maxMappedBytes is the size from which sendfile is cheaper than sending from a mapping.
	maxMappedBytes = 128 << 10
)

// mappedRange is a FileRange that may have its bytes in a mapping, until it is released.
type mappedRange interface {
	// MappedBytes returns the range's bytes in the mapping, or nil if it has no mapping. Only a
	// system call may read the bytes, because reading them can fault.
	MappedBytes() []byte
}

// mappedPart is a file range that is sent from its mapping, just before writeBuffer.out[at:].
type mappedPart struct {
	at    int
	bytes []byte
	from  FileRange
}

// addMapped adds a range to the write without copying it, and reports whether that was possible.
func (o *writeBuffer) addMapped(f FileRange) bool {
	m, ok := f.(mappedRange)
	if !ok || o.raw == nil || f.Len() < minMappedBytes || f.Len() >= maxMappedBytes {
		return false
	}
	bytes := m.MappedBytes()
	if bytes == nil {
		return false
	}
	if len(o.mappedParts) == cap(o.out)/minMappedBytes {
		o.flush()
	}
	o.mappedParts = append(o.mappedParts, mappedPart{at: len(o.out), bytes: bytes, from: f})
	return true
}

// send writes what is collected to the socket. If a mapping faults, the unsent ranges are read from
// their files instead, and a read error ends the connection.
func (o *writeBuffer) send(flags int) {
	defer o.clear()
	rest, at := make([][]byte, 0, 2*len(o.mappedParts)+1), 0
	for _, l := range o.mappedParts {
		rest, at = append(rest, o.out[at:l.at], l.bytes), l.at
	}
	rest, o.err = o.writeAll(append(rest, o.out[at:]), flags)
	if !errors.Is(o.err, syscall.EFAULT) {
		return
	}
	for i, chunk := range rest {
		if after := len(rest) - 1 - i; after%2 == 1 { // every second chunk is a mapped range
			if chunk, o.err = o.mappedParts[len(o.mappedParts)-1-after/2].readTailFromFile(len(chunk)); o.err != nil {
				return
			}
		}
		if _, o.err = o.nc.Write(chunk); o.err != nil {
			return
		}
	}
}

// readTailFromFile returns the last n bytes of the range, from its file.
func (l mappedPart) readTailFromFile(n int) ([]byte, error) {
	b, err := l.from.Append(nil)
	if err != nil || len(b) != len(l.bytes) {
		return nil, errors.Join(&ShortFileError{Want: int64(len(l.bytes)), Got: int64(len(b))}, err)
	}
	return b[len(b)-n:], nil
}

// writeAll writes the chunks to the socket. After an error, it also returns the unsent rest.
func (o *writeBuffer) writeAll(chunks [][]byte, flags int) (rest [][]byte, failed error) {
	rest = dropWrittenBytes(chunks, 0)
	err := o.raw.Write(func(fd uintptr) bool {
		for len(rest) > 0 && failed == nil {
			n, err := writeVectored(fd, rest, flags)
			switch err {
			case nil:
				rest = dropWrittenBytes(rest, n)
			case syscall.EINTR:
			case syscall.EAGAIN:
				return false
			default:
				failed = err
			}
		}
		return true
	})
	return rest, cmp.Or(failed, err)
}

// dropWrittenBytes removes the first n bytes from the chunks, and any empty chunks that follow
// them.
func dropWrittenBytes(chunks [][]byte, n int) [][]byte {
	for len(chunks) > 0 && n >= len(chunks[0]) {
		chunks, n = chunks[1:], n-len(chunks[0])
	}
	if len(chunks) > 0 {
		chunks[0] = chunks[0][n:]
	}
	return chunks
}

func (o *writeBuffer) clear() {
	o.out, o.whole, o.mappedParts = o.out[:0], 0, slices.Delete(o.mappedParts, 0, len(o.mappedParts))
}
