package commitlog

import (
	"cmp"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/iosched/iopolicy"
)

// tlsChunkBytes is how much of a mapping is loaded at a time for TLS.
const tlsChunkBytes = 256 << 10

// MappedBytes returns the bytes without copying them, or nil if the file has no mapping. They are
// valid until Release, and only a system call may read them: a fault is then EFAULT, after which
// the caller uses ReadAt. The Slice must not be copied or extended afterwards.
func (s *Slice) MappedBytes() []byte {
	if s.view == nil && s.file != nil && s.n > 0 {
		s.load(0, s.n)
		s.view = s.file.cache.maps.acquire(s.file, s.pos, s.n)
	}
	if s.view == nil {
		return nil
	}
	return s.view.bytes[s.pos:][:s.n:s.n]
}

// WriteTo sends the bytes to w: with sendfile to a bare *net.TCPConn, from a mapping to a
// *tls.Conn, and otherwise through a buffer. The buffer also takes over where the others cannot
// read the file, so that a failing disk reports its error. After an error the frame is incomplete,
// and the caller must close the connection.
func (s *Slice) WriteTo(w io.Writer) (sent int64, err error) {
	if s.n == 0 {
		return 0, nil
	}
	if s.memory != nil {
		n, err := w.Write(s.bytes())
		return int64(n), err
	}
	if s.cold {
		return s.writeCold(w)
	}
	switch c := w.(type) {
	case *net.TCPConn:
		sent, err = s.writeTCP(c)
	case *tls.Conn:
		// Only TLS: another writer, such as a pipe, could read the mapping on a goroutine that is
		// not guarded against faults.
		sent, err = s.writeTLS(c)
	}
	if err != nil || sent == int64(s.n) {
		return sent, err
	}
	return s.copyTo(w, sent)
}

// SendfileDisabler is a vfs.File that is notified when its file system does not support sendfile.
type SendfileDisabler interface {
	DisableSendfile(cause error)
	SendfileDisabled() bool
}

// zeroCopyFile returns the file to use with sendfile or a mapping, or nil if its bytes must be
// copied through a buffer.
func zeroCopyFile(f vfs.File) *os.File {
	if d, ok := f.(SendfileDisabler); ok && d.SendfileDisabled() {
		return nil
	}
	return f.OSFile()
}

// writeTCP sends the bytes with sendfile. If it returns early without an error, the caller must
// send the rest through a buffer.
func (s *Slice) writeTCP(c *net.TCPConn) (int64, error) {
	f := zeroCopyFile(s.file.v)
	if f == nil {
		return 0, nil
	}
	n, err := sendfile(c, f, s.pos, s.n)
	if n == 0 && (errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported)) {
		if f, ok := s.file.v.(SendfileDisabler); ok {
			f.DisableSendfile(err)
		}
		return 0, nil
	}
	if errors.Is(err, syscall.EIO) {
		return n, nil
	}
	return n, err
}

// writeTLS sends the bytes from the file's mapping, which it holds for only one chunk at a time. If
// it returns early without an error, the caller must send the rest through a buffer.
func (s *Slice) writeTLS(w io.Writer) (sent int64, err error) {
	for sent < int64(s.n) && err == nil {
		pos, n := s.pos+sent, min(tlsChunkBytes, s.n-int(sent))
		m := s.file.cache.maps.acquire(s.file, pos, n)
		if m == nil {
			break
		}
		if loadPages(m.bytes, pos, pos+int64(n)) != nil {
			m.release()
			break
		}
		fault := vfs.CatchMappingFault(func() {
			n, err = w.Write(m.bytes[pos:][:n])
			sent += int64(n)
		})
		m.release()
		// The number of bytes sent is unknown, so the write has failed. The pread here only finds out the
		// cause.
		if fault != nil {
			_, err = s.copyTo(io.Discard, sent)
			err = cmp.Or(err, fault)
		}
	}
	return sent, err
}

var copyBuffers = sync.Pool{New: func() any { return new([64 << 10]byte) }}

// copyTo sends the rest of the Slice through a buffer. The parameter sent is how many bytes were
// sent before. It returns the total number of bytes sent, including those.
func (s *Slice) copyTo(w io.Writer, sent int64) (int64, error) {
	buf := copyBuffers.Get().(*[64 << 10]byte)
	defer copyBuffers.Put(buf)
	for sent < int64(s.n) {
		p := buf[:min(len(buf), s.n-int(sent))]
		if n, err := s.ReadAt(p, sent); n < len(p) {
			return sent, err
		}
		n, err := w.Write(p)
		sent += int64(n)
		if err != nil {
			return sent, err
		}
	}
	return sent, nil
}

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

// load reads the n bytes at index at into the page cache through the I/O scheduler, if the Slice is
// not cached. It is called before those bytes are used.
func (s *Slice) load(at int64, n int) {
	if s.cold {
		s.queue.Prefetch(iopolicy.ClassColdRead, s.file.v, s.pos+at, int64(n))
	}
}
