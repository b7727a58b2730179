package network

import (
	"context"
	"errors"
	"net"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Dial connects to an IP address and port from a namespace in which this process does not run.
func Dial(ctx context.Context, namespace, addr string) (conn net.Conn, err error) {
	err = inNamespace(namespace, func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
		return err
	})
	return conn, err
}

// inNamespace calls open in a network namespace, to which the opened file stays bound. The thread
// then returns to its own namespace instead of exiting, because its exit would kill the programs
// that were started on it with a Pdeathsig.
func inNamespace(namespace string, open func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer func() { _ = own.Close() }()
	other, err := os.Open("/run/netns/" + namespace)
	if err != nil {
		return err
	}
	defer func() { _ = other.Close() }()
	if err := unix.Setns(int(other.Fd()), unix.CLONE_NEWNET); err != nil {
		return err
	}
	return errors.Join(open(), unix.Setns(int(own.Fd()), unix.CLONE_NEWNET))
}
