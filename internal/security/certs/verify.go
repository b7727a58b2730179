package certs

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Role is the purpose for which a certificate is presented.
type Role int

// The roles.
const (
	// RoleListener is a port for clients. The broker does not know which CAs they trust, and Java
	// accepts chains that Go rejects. So the certificate counts as invalid only because of its
	// dates, its usage or the constraints of its CAs.
	RoleListener Role = iota
	// RoleClusterPort is both ends of a connection between brokers, which all have the same CA
	// file.
	RoleClusterPort
	// RoleClient authenticates a client to a listener.
	RoleClient
	// RoleAny needs no particular usage.
	RoleAny
)

// VerifyResult predicts whether a peer will accept a certificate.
type VerifyResult struct {
	Chain   Chain // the known part of the chain; never empty
	Fault   error // why peers will reject the certificate
	Warning error // why peers may reject the certificate, depending on their trust stores
	Weak    bool  // Warning is about a key or a signature, and not about the issuer

	trusted bool // the chain leads to a CA of the trust store or of the system
}

// Verify checks a certificate as its peer will. presented is the certificate followed by the others
// in its key store, of which only those in the best chain are considered.
func Verify(presented, trusted []*x509.Certificate, role Role, now time.Time) VerifyResult {
	strict := role == RoleClusterPort && len(trusted) > 0
	o := x509.VerifyOptions{
		Roots: poolOf(trusted), Intermediates: poolOf(presented[1:]), CurrentTime: now,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	chains, verifyErr := presented[0].Verify(o)
	forbidden := forbiddenByIssuer(verifyErr)
	if verifyErr != nil && !strict {
		o.Roots = nil // the system's
		chains, verifyErr = presented[0].Verify(o)
	}
	// Go returns no chain with its error, and does not identify the certificate that is at fault.
	v := VerifyResult{Chain: Chain{presented[0]}.withIssuers(slices.Concat(trusted, presented), now)}
	if verifyErr == nil {
		v.Chain = LatestExpiringChain(chains)
	}
	v.trusted = verifyErr == nil || slices.ContainsFunc(trusted, v.Chain.top().Equal)
	if !v.trusted && (strict || !hasSigned(v.Chain.top(), v.Chain.top())) {
		v.Warning = fmt.Errorf("the issuer %q is unknown: an intermediate certificate is missing, or the CA is not trusted",
			v.Chain.top().Issuer)
	}
	if !strict {
		v.allowForOtherTrust(trusted, now)
	}
	for _, c := range v.Chain {
		if role == RoleListener && !slices.ContainsFunc(presented, c.Equal) && !bytes.Equal(c.RawSubject, c.RawIssuer) {
			v.Warning = fmt.Errorf("the intermediate certificate %q is only in the trust store, so it is not sent to peers",
				c.Subject)
		}
	}
	v.Fault = cmp.Or(v.Chain.checkDates(now), CheckKeyUsage(presented[0], role))
	if strict {
		v.Fault, v.Warning = cmp.Or(v.Fault, v.Warning, verifyErr, checkBothEnds(presented[0], o)), nil
	} else if role != RoleClusterPort {
		weakness := v.Chain.checkStrength()
		v.Fault, v.Warning, v.Weak = cmp.Or(v.Fault, forbidden), cmp.Or(weakness, v.Warning), weakness != nil
	}
	return v
}

// forbiddenByIssuer returns verifyErr if it was caused by a CA's path length or name constraints,
// and nil otherwise.
func forbiddenByIssuer(verifyErr error) error {
	e, ok := errors.AsType[x509.CertificateInvalidError](verifyErr)
	if ok && (e.Reason == x509.TooManyIntermediates || e.Reason == x509.CANotAuthorizedForThisName) {
		return verifyErr
	}
	return nil
}

// checkStrength returns an error for the keys and signatures that OpenSSL and Java reject by
// default.
func (c Chain) checkStrength() error {
	for _, x := range c {
		if key, ok := x.PublicKey.(*rsa.PublicKey); ok && key.N.BitLen() < 2048 {
			return fmt.Errorf("the certificate %q has an RSA key of only %d bits", x.Subject, key.N.BitLen())
		}
		weak := []x509.SignatureAlgorithm{x509.MD5WithRSA, x509.SHA1WithRSA, x509.ECDSAWithSHA1}
		if slices.Contains(weak, x.SignatureAlgorithm) && !bytes.Equal(x.RawSubject, x.RawIssuer) {
			return fmt.Errorf("the certificate %q is signed with the weak algorithm %s", x.Subject, x.SignatureAlgorithm)
		}
	}
	if c[0].KeyUsage != 0 && c[0].KeyUsage&x509.KeyUsageDigitalSignature == 0 {
		return fmt.Errorf("the certificate %q lacks the key usage digitalSignature", c[0].Subject)
	}
	return nil
}

// allowForOtherTrust adapts the chain to peers whose trust store is not known. OpenSSL follows the
// chain up to the root even if it trusts an intermediate. And an expired certificate above the
// issuer may be the cross-signed version of a root that the peers have in a newer form.
func (v *VerifyResult) allowForOtherTrust(trusted []*x509.Certificate, now time.Time) {
	if whole := v.Chain.withIssuers(trusted, now); whole.checkDates(now) == nil {
		v.Chain = whole
	}
	for i := 2; i < len(v.Chain) && !v.trusted; i++ {
		if err := v.Chain[i : i+1].checkDates(now); err != nil && !hasSigned(v.Chain[i], v.Chain[i]) {
			v.Chain, v.Warning = v.Chain[:i], fmt.Errorf("%w, and no alternative certificate chain was found", err)
		}
	}
}

// checkBothEnds returns an error if a CA in the chain is limited to servers or to clients.
func checkBothEnds(leaf *x509.Certificate, o x509.VerifyOptions) error {
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		o.KeyUsages = []x509.ExtKeyUsage{usage} // with several usages, Verify would accept any one
		if _, err := leaf.Verify(o); err != nil {
			return fmt.Errorf("the certificate's CAs do not allow both serverAuth and clientAuth: %w", err)
		}
	}
	return nil
}

// CheckKeyUsage returns an error if a certificate was not issued for a role. On the cluster port,
// that rejects most client certificates if one CA signs both kinds.
func CheckKeyUsage(leaf *x509.Certificate, role Role) error {
	isMissing := func(usage x509.ExtKeyUsage) bool {
		return len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) > 0 && !slices.Contains(leaf.ExtKeyUsage, usage) &&
			!slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
	}
	switch key, _ := leaf.PublicKey.(*ecdsa.PublicKey); {
	case key != nil && key.Curve == elliptic.P224():
		return fmt.Errorf("the certificate %q has a P-224 key, which is not supported for TLS", leaf.Subject)
	case (role == RoleListener || role == RoleClusterPort) && isMissing(x509.ExtKeyUsageServerAuth):
		return fmt.Errorf("the certificate %q lacks the extended key usage serverAuth", leaf.Subject)
	case (role == RoleClient || role == RoleClusterPort) && isMissing(x509.ExtKeyUsageClientAuth):
		return fmt.Errorf("the certificate %q lacks the extended key usage clientAuth", leaf.Subject)
	case role == RoleClusterPort && len(Hosts(leaf)) == 0:
		return errors.New("the certificate has no host name or IP address in its subject alternative names")
	}
	return nil
}

func poolOf(all []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range all {
		pool.AddCert(c)
	}
	return pool
}

// hasSigned reports whether issuer has signed c. Unlike CheckSignatureFrom it accepts SHA-1, as
// some clients do.
func hasSigned(issuer, c *x509.Certificate) bool {
	return bytes.Equal(issuer.RawSubject, c.RawIssuer) &&
		issuer.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}
