package commitlog

import (
	"io"
	"runtime"
)

// coldChunkBytes is how much is sent at a time to a reader of records that come from the disk.
const coldChunkBytes = 128 << 10

// yieldProcessor precedes a step that takes long or may wait for the disk. While a goroutine that the
// network has woken keeps running, Go looks at the other sockets only every 10 ms, even with idle
// processors. A yield makes one of those watch them.
func yieldProcessor() { runtime.Gosched() }

// writeCold is WriteTo for a reader that loads records from the disk.
func (s *Slice) writeCold(w io.Writer) (sent int64, err error) {
	for sent < int64(s.n) && err == nil {
		piece := Slice{file: s.file, pos: s.pos + sent, n: min(coldChunkBytes, s.n-int(sent))}
		yieldProcessor()
		var n int64
		n, err = piece.WriteTo(w)
		sent += n
	}
	return sent, err
}
