package certs

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// A listener tracks the clients whose next TLS handshake may fail, with one entry for each subject.
// An entry is kept for about a week after its connections close, so that a nightly job is noticed
// too, but is removed once that subject uses only a newer certificate. A short-lived certificate is
// considered only at a handshake, because its connection stays open while the client keeps renewing
// it.

const (
	maxClients = 100              // per listener; those that expire first are kept
	stillOpen  = 10 * time.Second // an open connection is checked many times within this period
)

// ClientCertStatus describes a client certificate that is in use, and that expires soon or whose CA
// is no longer trusted.
type ClientCertStatus struct {
	Listener, Subject string
	Expires           time.Time // the expiry of the certificate's chain
	DueCA             string    // see Status
	Untrusted         bool      // the CA was removed from the trust store while the connection was open
}

type clientsAtRisk struct {
	mu        sync.Mutex
	bySubject map[string]*clientAtRisk
}

type clientAtRisk struct {
	ClientCertStatus
	seen, until time.Time
}

// CheckHandshake is CheckRevocation for a client's handshake. It also records a certificate that
// expires soon.
func (s *Source) CheckHandshake(state tls.ConnectionState) error {
	err := s.CheckRevocation(state)
	if err == nil && len(state.VerifiedChains) > 0 {
		s.clients.noteUse(LatestExpiringChain(state.VerifiedChains), time.Now())
	}
	return err
}

// CheckOpenConnection is CheckHandshake for an established connection. Call it about once a second.
func (s *Source) CheckOpenConnection(state tls.ConnectionState) error {
	err := s.CheckRevocation(state)
	if err == nil && len(state.VerifiedChains) > 0 {
		s.clients.noteOpen(state.VerifiedChains, s.Current().Trusted, time.Now())
	}
	return err
}

func (cs *clientsAtRisk) noteUse(chain Chain, now time.Time) {
	if chain.dueForRenewal(now) != nil {
		cs.add(chain, false, now)
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if c := cs.bySubject[string(chain[0].RawSubject)]; c != nil {
		c.until = c.seen.Add(stillOpen)
	}
}

func (cs *clientsAtRisk) noteOpen(verified [][]*x509.Certificate, trusted []*x509.Certificate, now time.Time) {
	chains := stillTrusted(verified, trusted)
	if len(chains) == 0 {
		cs.add(verified[0], true, now)
	} else if chain := LatestExpiringChain(chains); RenewalLeadTime(chain[0]) == expiryWarning || chain.dueForRenewal(now) == nil {
		cs.noteUse(chain, now)
	}
}

// stillTrusted rebuilds the chains of an earlier handshake against the current trust store, in
// which a CA may have been removed or renewed. It compares public keys, which is cheap.
func stillTrusted(verified [][]*x509.Certificate, trusted []*x509.Certificate) (chains [][]*x509.Certificate) {
	if len(trusted) == 0 { // the system's CAs are read only once
		return verified
	}
	for _, chain := range verified {
		for i, c := range chain {
			for _, ca := range trusted {
				if bytes.Equal(c.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo) {
					chains = append(chains, append(chain[:i:i], ca))
				}
			}
		}
	}
	return chains
}

func (cs *clientsAtRisk) add(chain Chain, untrusted bool, now time.Time) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	key := string(chain[0].RawSubject)
	c := cs.bySubject[key]
	switch {
	case c == nil && !cs.makeRoom(chain.expiry(), now):
		return
	case c != nil && c.Untrusted == untrusted && c.Expires.Equal(chain.expiry()):
	case c != nil && now.Sub(c.seen) < stillOpen && (c.Untrusted || !untrusted && c.Expires.Before(chain.expiry())):
		return // another instance of the client has a more urgent problem
	default:
		c = &clientAtRisk{
			Subject: fmt.Sprintf("%.200s", chain[0].Subject), Expires: chain.expiry(), DueCA: chain.describeDueCA(now),
			Untrusted: untrusted,
		}
		cs.bySubject[key] = c
	}
	c.seen, c.until = now, now.Add(stillOpen)
	if !untrusted {
		c.until = c.until.Add(RenewalLeadTime(chain.dueForRenewal(now)) / 4)
	}
}

// makeRoom reports whether there is space for a certificate that expires at end. If the table is
// full, it evicts the entry that expires last, provided that this is later than end.
func (cs *clientsAtRisk) makeRoom(end, now time.Time) bool {
	if cs.bySubject == nil {
		cs.bySubject = map[string]*clientAtRisk{}
	}
	maps.DeleteFunc(cs.bySubject, func(_ string, c *clientAtRisk) bool { return now.After(c.until) })
	if len(cs.bySubject) == maxClients {
		last := "" // an encoded subject is never empty
		for key, c := range cs.bySubject {
			if c.Expires.After(end) {
				last, end = key, c.Expires
			}
		}
		delete(cs.bySubject, last)
	}
	return len(cs.bySubject) < maxClients
}

func (cs *clientsAtRisk) reset() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	clear(cs.bySubject)
}

func (cs *clientsAtRisk) list(listener string, now time.Time) (all []ClientCertStatus) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, c := range cs.bySubject {
		if !now.After(c.until) {
			c.Listener = listener
			all = append(all, c.ClientCertStatus)
		}
	}
	slices.SortFunc(all, func(a, b ClientCertStatus) int { return cmp.Compare(a.Subject, b.Subject) })
	return all
}
