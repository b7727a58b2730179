package transport

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
)

func TestPeerIsDeadOnlyWithoutTCPAcknowledgements(t *testing.T) {
	type d = time.Duration
	for name, c := range map[string]struct {
		at   func(d) sendState
		lost bool
	}{
		"vanished":                 {func(t d) sendState { return sendState{waiting: true, sinceAck: t} }, true},
		"rested, then vanished":    {func(t d) sendState { return sendState{waiting: true, sinceAck: time.Hour + t} }, true},
		"takes only small packets": {func(d) sendState { return sendState{waiting: true, windowOpen: true} }, true},
		"idle":                     {func(t d) sendState { return sendState{sinceAck: t} }, false},
		"full, but answers":        {func(d) sendState { return sendState{waiting: true} }, false},
		"slow": {func(t d) sendState {
			return sendState{waiting: true, windowOpen: true, acked: uint64(t / (3 * time.Second))}
		}, false},
	} {
		var w ackWatch
		for passed := d(0); passed < time.Minute; passed += watchInterval {
			if got := w.lost(c.at(passed), time.Unix(1, 0).Add(passed)); got != (c.lost && passed >= ackTimeout) {
				t.Fatalf("%s: after %s, lost is %v", name, passed, got)
			}
		}
	}
}

// streamBetween returns both ends of a new stream.
func streamBetween(t *testing.T, from, to *node) (near, far net.Conn) {
	t.Helper()
	near, err := from.Dial(within(t), to.hello.Broker, RaftStream)
	if err == nil {
		far, err = to.Listener(RaftStream).Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []net.Conn{near, far} {
		_ = c.SetDeadline(time.Now().Add(30 * time.Second))
		t.Cleanup(func() { _ = c.Close() })
	}
	return near, far
}

func TestStreamsEndWhenTheirPeerIsReplaced(t *testing.T) {
	w := &testNetwork{}
	a, old, other := w.start(t, setup{id: 1}), w.start(t, setup{id: 2}), w.start(t, setup{id: 3})
	out, _ := streamBetween(t, a, old)
	_, in := streamBetween(t, old, a)
	unrelated, _ := streamBetween(t, a, other)
	idle := a.Client(2)
	defer func() { _ = idle.Close() }()
	if _, err := idle.Call(within(t), beat(1)); err != nil {
		t.Fatal(err)
	}
	fresh, _ := streamBetween(t, a, w.start(t, setup{id: 2, incarnation: 2}))
	if _, err := readByte(out); !errors.Is(err, errReplaced) {
		t.Fatalf("the dialled stream: %v", err)
	}
	if _, err := readByte(in); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the accepted stream: %v", err)
	}
	if _, err := idle.Call(within(t), beat(1)); err != nil {
		t.Errorf("a client that was idle: %v", err)
	}
	for _, c := range []net.Conn{unrelated, fresh} {
		if _, err := c.Write([]byte{1}); err != nil {
			t.Errorf("a stream to a running process: %v", err)
		}
	}
	a.DisconnectIncarnation(metadata.Member{Broker: 3, Incarnation: other.hello.Incarnation})
	testkit.Eventually(t, "closed sockets are forgotten", func() bool { return len(a.watchedSockets()) == 2 })
}
