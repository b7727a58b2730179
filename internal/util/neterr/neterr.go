// Package neterr describes in a few words why a connection failed.
package neterr

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
)

// Reason returns the cause of err on one line. It omits details that change from one attempt to the
// next, such as the local port, so that a caller can distinguish a new reason from a repeated one.
func Reason(err error) string {
	return cmp.Or(KnownReason(err), strings.Join(strings.Fields(err.Error()), " "))
}

// KnownReason is like Reason for the common causes, and returns "" for all others. It never quotes
// err or an address.
func KnownReason(err error) string {
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		if dns.IsNotFound {
			return "the host name cannot be resolved"
		}
		return "the host name cannot be resolved: no DNS server responded"
	}
	// Some libraries keep only the text of an error.
	is := func(target error) bool {
		return errors.Is(err, target) || strings.Contains(err.Error(), target.Error())
	}
	switch {
	case is(syscall.ECONNREFUSED):
		return "connection refused"
	case is(syscall.EHOSTUNREACH), is(syscall.ENETUNREACH):
		return "no route to the host"
	case is(os.ErrDeadlineExceeded), is(context.DeadlineExceeded):
		return "timed out"
	case is(io.EOF), is(syscall.ECONNRESET), is(syscall.EPIPE):
		return ReasonClosed
	}
	return ""
}

// ReasonClosed is the reason for a connection that the peer accepted and then closed without sending
// anything.
const ReasonClosed = "the peer closed the connection"
