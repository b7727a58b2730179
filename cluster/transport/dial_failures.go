package transport

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/neterr"
)

// A peer that cannot be dialled is usually restarting, and callers retry without logging. A
// persistent failure has a cause that the operator must fix, such as a name that does not resolve
// or leads to the wrong machine, a firewall, or a certificate. So the transport keeps the last
// reason for each address, and logs it once the failure has lasted for failureLogDelay.

const (
	failureLogDelay = 5 * time.Second
	// failureLifetime is how long a failure is remembered if nobody dials the address again.
	failureLifetime = 30 * time.Second
	maxFailures     = 256 // gossip can name any number of addresses
)

// dialFailures are the addresses whose last dial failed. The zero value is empty.
type dialFailures struct {
	mu     sync.Mutex
	byAddr map[string]dialFailure
}

type dialFailure struct {
	reason      string
	logged      string // the reason that was last logged
	tlsRejected bool   // the reason is a rejected TLS handshake
	first, last time.Time
}

// recordDial records the outcome of a dial. It returns the reason for a failure if the caller
// should log it now.
func (fs *dialFailures) recordDial(addr string, err error, now time.Time) (reason string) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if err == nil {
		delete(fs.byAddr, addr)
		return ""
	}
	maps.DeleteFunc(fs.byAddr, func(_ string, f dialFailure) bool { return now.Sub(f.last) > failureLifetime })
	f, known := fs.byAddr[addr]
	if !known {
		if len(fs.byAddr) >= maxFailures {
			return ""
		}
		f.first = now
	}
	f.last = now
	// A peer that rejects a certificate closes the connection, and its TLS alert is sometimes lost.
	// So a plain close does not overwrite that reason.
	if !f.tlsRejected || neterr.KnownReason(err) != neterr.ReasonClosed {
		f.reason, f.tlsRejected = neterr.Reason(err), isTLSRejection(err)
	}
	if f.reason != f.logged && now.Sub(f.first) >= failureLogDelay {
		f.logged, f.first, reason = f.reason, now, f.reason
	}
	if fs.byAddr == nil {
		fs.byAddr = map[string]dialFailure{}
	}
	fs.byAddr[addr] = f
	return reason
}

// noteDial records the outcome of a dial.
func (l *Transport) noteDial(addr string, err error) {
	if l.isStopped() || errors.Is(err, context.Canceled) {
		return
	}
	if reason := l.failures.recordDial(addr, err, time.Now()); reason != "" {
		l.o.Logger.Warn("cluster port: a broker cannot be reached", "addr", addr, "reason", reason)
	}
}

// DialFailures lists "ADDRESS: reason" for each address whose last dial failed.
func (l *Transport) DialFailures() (lines []string) {
	l.failures.mu.Lock()
	defer l.failures.mu.Unlock()
	for addr, f := range l.failures.byAddr {
		if time.Since(f.last) <= failureLifetime {
			lines = append(lines, addr+": "+f.reason)
		}
	}
	slices.Sort(lines)
	return lines
}

// TLSDialFailures returns the TLS error for each address whose last dial failed with one.
func (l *Transport) TLSDialFailures() map[string]string {
	l.failures.mu.Lock()
	defer l.failures.mu.Unlock()
	reasons := map[string]string{}
	for addr, f := range l.failures.byAddr {
		if f.tlsRejected && time.Since(f.last) <= failureLifetime {
			reasons[addr] = f.reason
		}
	}
	return reasons
}
