//go:build !linux

package karsttest

import (
	"net"
	"testing"
)

// reserveAddr returns a loopback address that is free now. Only Linux can hold it for a listener.
func reserveAddr(testing.TB) (string, error) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return free.Addr().String(), free.Close()
}
