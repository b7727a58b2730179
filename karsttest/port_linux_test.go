package karsttest_test

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"github.com/karstlog/karst/karsttest"
)

func TestAStoppedBrokerKeepsItsPort(t *testing.T) {
	b, other := karsttest.Start(t), karsttest.Start(t)
	addr := b.Bootstrap()[0]
	b.Stop()
	fromThere := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(addr))}
	if _, err := fromThere.Dial("tcp", other.Bootstrap()[0]); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("another connection has taken the port: %v", err)
	}
	if _, err := net.Dial("tcp", addr); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a client of the stopped broker is not refused: %v", err)
	}
	b.Restart()
}
