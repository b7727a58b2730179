package gossip

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/karstlog/karst/internal/util/vnet"
)

// boundPort is a *memberlist.NetTransport, or a *virtualPort.
type boundPort interface {
	memberlist.NodeAwareTransport
	GetAutoBindPort() int
}

// virtualPort is gossip's port on a test's network. memberlist's own transport can open only real
// sockets.
type virtualPort struct {
	net     vnet.Net
	tcp     net.Listener
	udp     net.PacketConn
	streams chan net.Conn
	packets chan *memberlist.Packet
	readers sync.WaitGroup
}

func bindVirtual(n vnet.Net, host string, port int) (_ boundPort, err error) {
	p := &virtualPort{net: n, streams: make(chan net.Conn), packets: make(chan *memberlist.Packet)}
	if p.tcp, err = n.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(port))); err != nil {
		return nil, err
	}
	if p.udp, err = n.ListenPacket("udp", p.tcp.Addr().String()); err != nil {
		return nil, errors.Join(err, p.tcp.Close())
	}
	p.readers.Go(func() {
		for c, err := p.tcp.Accept(); err == nil; c, err = p.tcp.Accept() {
			p.streams <- c
		}
	})
	p.readers.Go(func() {
		b := make([]byte, 64<<10)
		for n, from, err := p.udp.ReadFrom(b); err == nil; n, from, err = p.udp.ReadFrom(b) {
			p.packets <- &memberlist.Packet{Buf: bytes.Clone(b[:n]), From: from, Timestamp: time.Now()}
		}
	})
	return p, nil
}

func (p *virtualPort) GetAutoBindPort() int                { return p.tcp.Addr().(*net.TCPAddr).Port }
func (p *virtualPort) StreamCh() <-chan net.Conn           { return p.streams }
func (p *virtualPort) PacketCh() <-chan *memberlist.Packet { return p.packets }

func (p *virtualPort) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return p.tcp.Addr().(*net.TCPAddr).IP, p.GetAutoBindPort(), nil
}

func (p *virtualPort) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err == nil {
		_, err = p.udp.WriteTo(b, net.UDPAddrFromAddrPort(to))
	}
	return time.Now(), err
}

func (p *virtualPort) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return p.WriteTo(b, a.Addr)
}

func (p *virtualPort) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return p.net.DialContext(ctx, "tcp", addr)
}

func (p *virtualPort) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return p.DialTimeout(a.Addr, timeout)
}

func (p *virtualPort) Shutdown() error {
	defer p.readers.Wait()
	return errors.Join(p.tcp.Close(), p.udp.Close())
}
