package gossip

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/karstlog/karst/internal/util/neterr"
)

// maxFailures bounds the addresses that are remembered; brokers come and go.
const maxFailures = 256

// joinFailures records why the last Join of an address failed. The zero value is empty.
type joinFailures struct {
	mu     sync.Mutex
	byAddr map[string]string
}

// recordReasons records why the members behind one address could not be joined. An empty list means
// that all of them responded.
func (f *joinFailures) recordReasons(addr string, reasons []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byAddr == nil || len(f.byAddr) >= maxFailures {
		f.byAddr = map[string]string{}
	}
	f.byAddr[addr] = strings.Join(reasons, ", ")
	if len(reasons) == 0 {
		delete(f.byAddr, addr)
	}
}

// JoinFailures lists "ADDRESS: reason" for each of the given addresses at which the last Join
// failed.
func (g *Gossip) JoinFailures(addrs []string) (lines []string) {
	g.failures.mu.Lock()
	defer g.failures.mu.Unlock()
	for _, addr := range slices.Sorted(maps.Keys(g.failures.byAddr)) {
		if slices.Contains(addrs, addr) {
			lines = append(lines, addr+": "+g.failures.byAddr[addr])
		}
	}
	return lines
}

// joinFailureReason gives the reason for a failed exchange with target, which addr resolved to.
func joinFailureReason(addr, target string, err error) string {
	reason := neterr.Reason(err)
	if _, cause, ok := strings.Cut(reason, "failed to join "+target+": "); ok { // memberlist's prefix repeats the address
		reason = cause
	}
	// A member with another key or cluster name either closes the stream or sends an error that
	// cannot be decrypted here.
	if text := strings.ToLower(reason); reason == neterr.ReasonClosed || strings.Contains(text, "crypt") {
		reason = "its gossip key or --cluster-name differs, or the address is not a gossip port"
	}
	if target != addr {
		reason += " (" + target + ")"
	}
	return reason
}
