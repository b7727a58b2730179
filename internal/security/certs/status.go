package certs

import "time"

// Status describes the certificate that a listener uses.
type Status struct {
	Listener, Subject string
	Expires           time.Time // the expiry of the certificate's chain
	Expiring          bool      // the certificate or one of its CAs is due for renewal
	Rejected          bool      // a renewal was rejected
	CRLProblem        string    // why the revocation lists are not up to date; the last valid ones stay in effect
	Rejection         string    // why the renewal was rejected
	DueCA             string    // the CA that must be renewed and its expiry, if any
	Fault, Doubt      string    // see VerifyResult
	NewIssuer         bool      // Warning was caused by a recent renewal
	Weak              bool      // see VerifyResult
	Expired           bool      // Expires has passed
}

// Status describes the watched certificates.
func (w *Watcher) Status() (all []Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.sources {
		j, now := &s.verified, time.Now()
		all = append(all, Status{
			Listener: s.name, Subject: j.Chain[0].Subject.String(), Expires: j.Chain.expiry(),
			Expiring: j.Chain.dueForRenewal(now) != nil, DueCA: j.Chain.describeDueCA(now),
			Rejected: s.failure != "", Rejection: s.failure, CRLProblem: s.crlProblem,
			Fault: textOf(j.Fault), Doubt: j.warning(), NewIssuer: j.previous != nil, Weak: j.Weak,
			Expired: now.After(j.Chain.expiry()),
		})
	}
	return all
}

// ClientCertsAtRisk describes the certificates of the clients whose next TLS handshake may fail.
func (w *Watcher) ClientCertsAtRisk() (all []ClientCertStatus) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.sources {
		all = append(all, s.clients.list(s.name, time.Now())...)
	}
	return all
}
