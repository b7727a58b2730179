package clientauth

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/testkit"
)

// The request timeout is too long to matter here, so only the socket can detect the dead peer.
func TestBrokerClientDetectsADeadPeer(t *testing.T) {
	testkit.SlowParallel(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	opts, err := Settings{SettingBootstrapServers: l.Addr().String()}.OptionsInsideBroker(nil)
	if err != nil {
		t.Fatal(err)
	}
	cl, err := kgo.NewClient(append(opts, kgo.RequestTimeoutOverhead(10*time.Minute), kgo.RequestRetries(0))...)
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- cl.Ping(ctx) }()

	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	_ = l.Close() // a second attempt cannot connect
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	_ = raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
	})
	if err != nil {
		testkit.SkipOrFail(t, "no packet filter on a socket: %v", err)
	}
	select {
	case err := <-ended:
		t.Log(err)
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		t.Fatal("the client still waits for a machine that acknowledges nothing")
	}
}
