// Package vnet abstracts the network, as package vfs does the file system, so that a test can give
// a broker an in-memory network. The real network returns its sockets unwrapped, because sendfile
// and raw reads need a *net.TCPConn.
//
// It covers a broker's listeners, its connections to other brokers, and the webhook. Mirrors, the
// object store and identity providers always use real sockets.
package vnet

import (
	"context"
	"net"
)

// Net is the network as one process sees it. Its methods are those of package net.
type Net interface {
	Listen(network, addr string) (net.Listener, error)
	ListenPacket(network, addr string) (net.PacketConn, error)
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
}

// OrRealNetwork returns n, or the real network if n is nil.
func OrRealNetwork(n Net) Net {
	if n == nil {
		return &system{}
	}
	return n
}

type system struct{ net.Dialer }

func (*system) Listen(network, addr string) (net.Listener, error) { return net.Listen(network, addr) }

func (*system) ListenPacket(network, addr string) (net.PacketConn, error) {
	return net.ListenPacket(network, addr)
}

// SendStateReporter is implemented by a connection without a socket, to report the TCP state that
// the kernel would otherwise provide.
type SendStateReporter interface {
	// SendState returns how many bytes the peer has acknowledged, whether more bytes are waiting
	// for an acknowledgement, and whether the peer has closed the connection. It fails once this
	// side is closed.
	SendState() (acked uint64, waiting, ended bool, err error)
}
