package certs

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"
)

const (
	day           = 24 * time.Hour
	expiryWarning = 30 * day
)

// Chain is a certificate followed by its issuers. It expires when the first of them expires.
type Chain []*x509.Certificate

// LatestExpiringChain returns the chain that expires last, since a peer needs only one valid chain.
func LatestExpiringChain(chains [][]*x509.Certificate) Chain {
	return slices.MaxFunc(chains, func(a, b []*x509.Certificate) int { return Chain(a).expiry().Compare(Chain(b).expiry()) })
}

func (c Chain) top() *x509.Certificate { return c[len(c)-1] }

func (c Chain) firstToExpire() *x509.Certificate { return slices.MinFunc(c, byExpiry) }

func (c Chain) expiry() time.Time { return c.firstToExpire().NotAfter }

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// RenewalLeadTime returns how long before its expiry a certificate should have been renewed. It is
// shorter than the lead time of automatic renewal tools: cert-manager is often set to 15 of 90
// days, and Vault's agent leaves as little as 7 %.
func RenewalLeadTime(c *x509.Certificate) time.Duration {
	switch lifetime := c.NotAfter.Sub(c.NotBefore); {
	case lifetime <= 35*day: // such certificates are renewed automatically
		return lifetime / 20
	case lifetime < 120*day:
		return min(14*day, lifetime/4)
	}
	return expiryWarning
}

// RenewalLeadTimeOf is RenewalLeadTime for a certificate of the chain. A CA gets at least the lead
// time of the leaf, because its expiry also invalidates the leaf.
func (c Chain) RenewalLeadTimeOf(x *x509.Certificate) time.Duration {
	return max(RenewalLeadTime(x), RenewalLeadTime(c[0]))
}

// dueForRenewal returns the certificate that must be renewed first, or nil if none is due yet.
func (c Chain) dueForRenewal(now time.Time) (first *x509.Certificate) {
	for _, x := range c {
		if x.NotAfter.Sub(now) < c.RenewalLeadTimeOf(x) && (first == nil || byExpiry(x, first) < 0) {
			first = x
		}
	}
	return first
}

// describeDueCA returns the name and expiry of the CA that is due for renewal. It returns "" if no
// CA is due, or if the leaf is due first.
func (c Chain) describeDueCA(now time.Time) string {
	if x := c.dueForRenewal(now); x != nil && x != c[0] {
		verb := "is valid until"
		if now.After(x.NotAfter) {
			verb = "expired at"
		}
		return fmt.Sprintf("its CA %.200q %s %s", x.Subject, verb, x.NotAfter.UTC().Format(time.DateTime))
	}
	return ""
}

func (c Chain) checkDates(now time.Time) error {
	for _, x := range c {
		switch {
		case now.After(x.NotAfter):
			return fmt.Errorf("the certificate %q expired at %s", x.Subject, x.NotAfter.Format(time.RFC3339))
		case now.Before(x.NotBefore):
			return fmt.Errorf("the certificate %q is not valid before %s", x.Subject, x.NotBefore.Format(time.RFC3339))
		}
	}
	return nil
}

// withIssuers extends the chain with the issuers that it finds among the given certificates, valid
// or not. If an issuer has several certificates, it prefers a valid one, and then the one that
// expires last.
func (c Chain) withIssuers(among []*x509.Certificate, now time.Time) Chain {
	for !hasSigned(c.top(), c.top()) {
		issuers := slices.DeleteFunc(slices.Clone(among), func(x *x509.Certificate) bool {
			return !hasSigned(x, c.top()) || slices.ContainsFunc(c, x.Equal)
		})
		valid := slices.DeleteFunc(slices.Clone(issuers), func(x *x509.Certificate) bool {
			return Chain{x}.checkDates(now) != nil
		})
		if len(valid) > 0 {
			issuers = valid
		} else if len(issuers) == 0 {
			break
		}
		c = append(slices.Clip(c), slices.MaxFunc(issuers, byExpiry))
	}
	return c
}
