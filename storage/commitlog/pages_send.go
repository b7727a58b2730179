package commitlog

import (
	"io"
	"runtime"

	"github.com/karstlog/karst/storage/diskqueue/turns"
)

// coldChunkBytes is how much is sent at a time to a reader of records that come from the disk.
const coldChunkBytes = 128 << 10

// yieldProcessor is called before a step that takes long or may wait for the disk. While a
// goroutine that the network has woken keeps running, Go polls the other sockets only every 10 ms,
// even if processors are idle. After a yield, an idle processor polls them.
func yieldProcessor() { runtime.Gosched() }

// writeCold sends the Slice in small chunks and yields before each. WriteTo uses it if the records
// must be loaded from the disk.
func (s *Slice) writeCold(w io.Writer) (sent int64, err error) {
	for sent < int64(s.n) && err == nil {
		chunk := Slice{file: s.file, pos: s.pos + sent, n: min(coldChunkBytes, s.n-int(sent))}
		yieldProcessor()
		s.load(sent, chunk.n)
		var n int64
		n, err = chunk.WriteTo(w)
		sent += n
	}
	return sent, err
}

// load lets a reader of old records wait for its turn on the disk, before it uses the n bytes from
// index at on.
func (s *Slice) load(at int64, n int) {
	if s.cold {
		s.queue.Prefetch(turns.ColdRead, s.file.v, s.pos+at, int64(n))
	}
}
