package certs

import "time"

// Status describes the certificate that a listener uses.
type Status struct {
	Listener, Subject string
	Expires           time.Time
	Expiring          bool   // it is time to renew it
	Rejected          bool   // a renewal was rejected
	CRLProblem        string // why the revocation lists are not up to date; the last good ones stay in force
}

// Status describes the watched certificates.
func (w *Watcher) Status() (all []Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.sources {
		leaf := s.Current().Certificate.Leaf
		// A short-lived certificate would otherwise count as expiring from its first day.
		margin := min(expiryWarning, leaf.NotAfter.Sub(leaf.NotBefore)/4)
		all = append(all, Status{
			Listener: s.name, Subject: leaf.Subject.String(), Expires: leaf.NotAfter,
			Expiring: time.Until(leaf.NotAfter) < margin, Rejected: s.failure != "", CRLProblem: s.crlProblem,
		})
	}
	return all
}
