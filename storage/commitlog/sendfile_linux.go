package commitlog

import (
	"io"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// sendChunk bounds one system call, so that a fast reader of a large range does not keep its thread.
const sendChunk = 1 << 20

// sendfile sends a range of a file without copying it through this process. It passes its own offset, so that readers can
// share a descriptor. io.Copy would use the file's offset and treat a short file as success.
func sendfile(c *net.TCPConn, f *os.File, pos int64, n int) (sent int64, err error) {
	to, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	from, err := f.SyscallConn()
	if err != nil {
		return 0, err
	}
	var serr error
	cerr := from.Control(func(fd uintptr) { // keeps the descriptor from being closed meanwhile
		err = to.Write(func(sock uintptr) bool {
			for sent < int64(n) {
				k, e := unix.Sendfile(int(sock), int(fd), &pos, int(min(int64(n)-sent, sendChunk)))
				if k > 0 {
					sent += int64(k)
				}
				switch {
				case e == unix.EINTR:
				case e == unix.EAGAIN:
					return false // wait until the socket takes more
				case e != nil:
					serr = os.NewSyscallError("sendfile", e)
					return true
				case k == 0:
					serr = io.ErrUnexpectedEOF
					return true
				}
			}
			return true
		})
	})
	for _, e := range []error{serr, err, cerr} {
		if e != nil {
			return sent, e
		}
	}
	return sent, nil
}
