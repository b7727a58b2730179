package powercut

import (
	"context"
	"io"
	"net"
	"sync"
)

// plug forwards connections from one address to another until unplug is called. The brokers reach each
// other through it, because one that is stopping would otherwise still hand its partitions over.
func (s *site) plug(from, to string) (unplug func()) {
	l, err := net.Listen("tcp", from)
	s.must(err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	forward := func(in net.Conn) {
		defer in.Close()
		out, err := net.Dial("tcp", to)
		if err != nil {
			return
		}
		closeBoth := func() { _, _ = in.Close(), out.Close() }
		defer context.AfterFunc(ctx, closeBoth)()
		defer closeBoth()
		running.Go(func() {
			defer closeBoth()
			_, _ = io.Copy(out, in) // ends with either connection
		})
		_, _ = io.Copy(in, out)
	}
	running.Go(func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			running.Go(func() { forward(in) })
		}
	})
	return func() {
		cancel()
		_ = l.Close()
		running.Wait()
	}
}
