package powercut

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
)

// live passes bytes on until its machine is dark, and drops them from then on.
type live struct {
	io.Writer
	dark *atomic.Bool
}

func (w live) Write(b []byte) (int, error) {
	if w.dark.Load() {
		return len(b), nil
	}
	return w.Writer.Write(b)
}

// plug forwards connections from one address to another until unplug is called. The brokers reach each
// other through it, because one that is stopping would otherwise still hand its partitions over.
func (s *site) plug(from, to string, dark *atomic.Bool) (unplug func()) {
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
			_, _ = io.Copy(live{out, dark}, in) // ends with either connection
		})
		_, _ = io.Copy(live{in, dark}, out)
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
