package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"
)

// Verify checks the certificate against the trust store and, on the cluster port, against the
// revocation lists.
func (m *Material) Verify(role Role, now time.Time) VerifyResult {
	v := Verify(m.presented, m.Trusted, role, now)
	if v.Fault == nil && role == RoleClusterPort {
		v.Fault = m.CheckRevocation(tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{v.Chain}})
	}
	return v
}

// checkRenewal returns an error if peers that accept old may reject renewed. It runs again at every
// reload, so a listener accepts a previously rejected renewal once the old certificate has expired.
func (c Config) checkRenewal(old *Material, renewed Material, now time.Time) error {
	renewed.revoked = old.revoked
	was, is := old.Verify(c.Role, now), renewed.Verify(c.Role, now)
	from, to := old.presented[0], renewed.presented[0]
	onlyTrust := slices.EqualFunc(old.presented, renewed.presented, (*x509.Certificate).Equal)
	isIntermediate := func(x *x509.Certificate) bool { return hasSigned(x, to) && !hasSigned(x, x) }
	switch {
	case onlyTrust && (c.Role == RoleListener || was.Fault != nil): // nothing may delay the removal of a CA
		return nil
	case is.Fault != nil && is.Fault.Error() != fmt.Sprint(was.Fault): // the peers may tolerate a fault that the old certificate had too
		return is.Fault
	case c.Role == RoleListener && now.After(was.Chain.expiry()): // no client accepts the old one
		return nil
	case c.Role == RoleListener && !is.trusted && Verify(old.presented, renewed.Trusted, c.Role, now).trusted:
		return fmt.Errorf("the new certificate's issuer %q is unknown, although the old certificate's issuer was "+
			"trusted; add the missing intermediate certificate to the key store, add the new CA to the trust store, "+
			"or restart the broker to load the certificate anyway", is.Chain.top().Issuer)
	case !c.AllowDNChanges && from.Subject.String() != to.Subject.String():
		return fmt.Errorf("the subject would change from %q to %q with the new certificate; to allow this, set "+
			"ssl.allow.dn.changes=true or restart the broker", from.Subject, to.Subject)
	case !was.trusted && len(is.Chain) == 1 && is.Warning != nil && slices.ContainsFunc(old.presented, isIntermediate):
		return fmt.Errorf("the intermediate certificate %q was in the old key store but is missing from the new one; "+
			"add it to the new key store. If all clients already have the intermediate certificate, you can restart "+
			"the broker instead", to.Issuer)
	}
	override := "set ssl.allow.san.changes=true or restart the broker"
	if c.Role == RoleClusterPort {
		override = "if no broker uses that host, restart this broker to load the certificate anyway"
	}
	for _, host := range Hosts(from) {
		// An address does not count as a DNS name.
		kept := slices.Contains(Hosts(to), host) && (VerifyHost(to, host) == nil || VerifyHost(from, host) != nil)
		if !c.AllowSANChanges && !kept {
			return fmt.Errorf("the new certificate does not cover %s; %s", host, override)
		}
	}
	return nil
}

// verification caches the result of verifying the certificate that a Source currently provides.
type verification struct {
	VerifyResult
	material *Material // the contents of the key store and the trust store that were verified

	// previous holds the contents of the stores before a change of certificate that needs a
	// warning, or is nil. If a listener's trust store does not contain its old CA, the listener
	// cannot distinguish a planned change of that CA from a mistake. So it accepts the new
	// certificate, and warns for a day. It also warns about a certificate that is weaker than the
	// old one.
	previous *Material
	changed  time.Time
}

// update verifies the certificate in m again if the result may have changed, and reports whether m
// is new.
func (j *verification) update(m *Material, role Role, now time.Time) (isNew bool) {
	if now.Sub(j.changed) > day {
		j.previous = nil
	}
	isNew = m != j.material
	if !isNew && j.Fault == nil && j.Chain.checkDates(now) == nil {
		return false
	}
	if isNew && j.previous == nil && role == RoleListener {
		j.previous, j.changed = j.material, now
	}
	j.material, j.VerifyResult = m, m.Verify(role, now)
	if j.previous != nil && (haveSameCA(j.previous, m, now) ||
		j.trusted && j.Warning == nil && Verify(j.previous.presented, m.Trusted, role, now).trusted) {
		j.previous = nil
	}
	return isNew
}

// haveSameCA reports whether the CA at the top of the old key store's chain has also signed the new
// chain.
func haveSameCA(old, renewed *Material, now time.Time) bool {
	top := Verify(old.presented, nil, RoleListener, now).Chain.top()
	keyID := top.AuthorityKeyId
	if hasSigned(top, top) {
		keyID = top.SubjectKeyId
	}
	chain := Chain{renewed.presented[0]}.withIssuers(renewed.presented, now)
	return slices.ContainsFunc(chain, func(x *x509.Certificate) bool {
		return hasSigned(top, x) && hasSigned(top, top) ||
			bytes.Equal(x.RawIssuer, top.RawIssuer) && bytes.Equal(x.AuthorityKeyId, keyID) && !hasSigned(x, x)
	})
}

// warning returns why clients may reject the certificate, or "" if there is no reason.
func (j *verification) warning() string {
	if j.Warning == nil && j.previous != nil {
		return fmt.Sprintf("the new certificate was issued by a different CA, %q, which clients might not trust",
			j.Chain.top().Issuer)
	}
	return textOf(j.Warning)
}

func textOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
