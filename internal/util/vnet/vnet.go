// Package vnet is to sockets what package vfs is to files: a test can give a broker a network in
// memory. The real network hands out its sockets unwrapped, because sendfile and the raw reads need
// a *net.TCPConn.
//
// It covers the ports of a broker, its connections to other brokers, and the webhook. Mirrors, the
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

// OrOS returns n, or the real network if n is nil.
func OrOS(n Net) Net {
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

// SendStateReporter is a connection without a socket, which reports what the kernel would.
type SendStateReporter interface {
	// SendState returns how many bytes the peer has acknowledged, whether more await that, and
	// whether the peer has closed the connection. It fails once this side is closed.
	SendState() (acked uint64, waiting, ended bool, err error)
}
