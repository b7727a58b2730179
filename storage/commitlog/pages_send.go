package commitlog

import (
	"io"
	"runtime"
)

// coldPiece is how much is sent at a time to a reader of records that come from the disk.
const coldPiece = 64 << 10

// writeCold is WriteTo for such a reader. It never waits for new records, so it would keep a
// processor for whole time slices of some milliseconds, and requests at the tail would queue behind
// it. After each piece it therefore gives way, both to other goroutines and to other threads.
func (s *Slice) writeCold(w io.Writer) (sent int64, err error) {
	for sent < int64(s.n) && err == nil {
		piece := Slice{file: s.file, pos: s.pos + sent, n: min(coldPiece, s.n-int(sent))}
		var n int64
		n, err = piece.WriteTo(w)
		sent += n
		runtime.Gosched()
		yieldThread()
	}
	return sent, err
}
