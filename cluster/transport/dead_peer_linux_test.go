package transport

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
)

// dropAllPackets makes one socket drop every packet, as if its machine had crashed.
func dropAllPackets(t *testing.T, c syscall.Conn) {
	t.Helper()
	raw, err := c.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	_ = raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
	})
	if err != nil {
		testkit.SkipOrFail(t, "no packet filter on a socket: %v", err)
	}
}

func TestStreamsAreResetForDeadPeerButNotPausedPeer(t *testing.T) {
	testkit.SlowParallel(t)
	for name, o := range map[string]Options{"plain": {}, "TLS": {TLS: newTestCA(t).config(t)}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &testNetwork{}
			a, b := w.start(t, setup{id: 1, options: o}), w.start(t, setup{id: 2, options: o})
			const size = 64 << 20 // more than the buffers hold
			full, paused := streamBetween(t, a, w.start(t, setup{id: 3, options: o}))
			go func() { _, _ = full.Write(make([]byte, size)) }()
			out, _ := streamBetween(t, a, b)
			_, in := streamBetween(t, b, a)
			for _, s := range b.watchedSockets() {
				dropAllPackets(t, s.tcp)
				_ = s.tcp.SetKeepAlive(false) // a dead machine sends nothing either
				s.cause.Store(&errReplaced)   // nor does it reset anything
			}
			_, _ = out.Write([]byte{1})
			_, _ = in.Write([]byte{1})
			if _, err := readByte(out); !errors.Is(err, errUnacknowledged) {
				t.Errorf("the dialled stream: %v", err)
			}
			if _, err := readByte(in); !errors.Is(err, net.ErrClosed) {
				t.Errorf("the accepted stream: %v", err)
			}
			idle, _ := streamBetween(t, b, a)
			dropAllPackets(t, idle.(*monitoredConn).socket.tcp)
			if _, err := readByte(idle); !errors.Is(err, errUnacknowledged) && !errors.Is(err, syscall.ETIMEDOUT) {
				t.Errorf("an idle stream: %v", err)
			}
			if _, err := io.CopyN(io.Discard, paused, size); err != nil {
				t.Errorf("the stream to a peer that did not read meanwhile: %v", err)
			}
		})
	}
}

func TestStreamIsDrainedOnlyWhenThePeerHasAllItsBytes(t *testing.T) {
	w := &testNetwork{}
	near, far := streamBetween(t, w.start(t, setup{id: 1}), w.start(t, setup{id: 2}))
	stream := near.(*monitoredConn)
	if state, err := stream.socket.state(); err != nil || !state.known {
		testkit.SkipOrFail(t, "the kernel does not report the state of a socket: %v", err)
	}
	const size = 64 << 20 // more than the buffers hold
	go func() { _, _ = near.Write(make([]byte, size)) }()
	testkit.Eventually(t, "the peer's receive window is full", func() bool {
		state, _ := stream.socket.state()
		return state.acked > 16<<10 && !state.waiting && !state.drained
	})
	if stream.Drained() {
		t.Error("the stream is drained although the peer does not read")
	}
	if _, err := io.CopyN(io.Discard, far, size); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the stream is drained", stream.Drained)
}

func TestDialSwitchesToNewBrokerAddress(t *testing.T) {
	w := &testNetwork{}
	var plain net.ListenConfig
	plain.SetMultipathTCP(false) // an MPTCP listener accepts no socket filter
	old, err := plain.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	dropAllPackets(t, old.(*net.TCPListener))
	a, moved := w.start(t, setup{id: 1}), w.start(t, setup{id: 2})
	var asked atomic.Bool
	a.o.Addr = func(metadata.BrokerID) (string, bool) {
		if asked.Swap(true) {
			return moved.Addr().String(), true
		}
		return old.Addr().String(), true
	}
	streamBetween(t, a, moved)
}

func TestStaleNameThatResolvesToAnotherBrokerIsSkipped(t *testing.T) {
	testkit.NeedsLoopbackHosts(t)
	w := &testNetwork{}
	a := w.start(t, setup{id: 1, options: Options{Locate: func(string) string { return "127.0.0.2" }}})
	_, port, _ := net.SplitHostPort(w.start(t, setup{id: 3}).Addr().String())
	listener, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Fatal(err)
	}
	moved := &node{hello: BrokerIdentity{ClusterID: cluster, Broker: 2, Incarnation: cluster}}
	moved.Transport = New(Options{Listener: listener, Identity: func() BrokerIdentity { return moved.hello }})
	moved.serve(t)
	w.set(2, "localhost:"+port)
	streamBetween(t, a, moved)
}
