package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Certificate revocation lists (RFC 5280) come from one file, which the operator renews. Whatever
// happens to that file, a revoked certificate stays revoked and the others keep working: a list
// past its next update is still enforced, and a file that would lose revocations is rejected in
// favour of the last good one. Refusing all peers instead would turn a late cron job into an
// outage.

// ErrRevoked means that a certificate is on a revocation list.
var ErrRevoked = errors.New("the certificate is revoked")

// reasonRemoveFromCRL marks an entry of a delta list that takes a revocation back.
const reasonRemoveFromCRL = 8

// revocations is the immutable content of a file of lists.
type revocations struct {
	text  string
	lists []revocationList
}

type revocationList struct {
	issuer, keyID          []byte // keyID may be empty
	issuerName             string
	thisUpdate, nextUpdate time.Time
	serials                map[string]bool
}

// isIssuedBy reports whether the list comes from this issuer. It compares key ids too, because the
// old and the new authority of a rotation may have the same name.
func (l revocationList) isIssuedBy(issuer, keyID []byte) bool {
	return bytes.Equal(l.issuer, issuer) && (len(l.keyID) == 0 || len(keyID) == 0 || bytes.Equal(l.keyID, keyID))
}

// Check returns an error that wraps ErrRevoked if the peer's certificate or one of its authorities
// is revoked. It serves as tls.Config.VerifyConnection, and for connections that are open.
func (m *Material) Check(state tls.ConnectionState) error {
	if m.revoked == nil {
		return nil
	}
	for _, chain := range state.VerifiedChains {
		for _, cert := range chain {
			serial := cert.SerialNumber.Text(16)
			for _, l := range m.revoked.lists {
				if l.serials[serial] && l.isIssuedBy(cert.RawIssuer, cert.AuthorityKeyId) {
					return fmt.Errorf("%w: %s, serial number %s", ErrRevoked, cert.Subject, serial)
				}
			}
		}
	}
	return nil
}

// Check is Material.Check with the newest lists.
func (s *Source) Check(state tls.ConnectionState) error { return s.Current().Check(state) }

// readRevocations returns the revocation lists of the file. It returns old if the file is
// unchanged, and also together with an error.
func (c Config) readRevocations(old *revocations, trusted []*x509.Certificate) (*revocations, error) {
	if c.CRL == "" {
		return nil, nil
	}
	text, err := readFile(c.CRL)
	if err == nil && old != nil && text == old.text {
		return old, nil
	}
	renewed := &revocations{text: text}
	if err == nil {
		renewed.lists, err = parseLists(text, trusted)
	}
	if err == nil && old != nil {
		err = renewed.checkMayReplace(old, trusted)
	}
	if err != nil {
		return old, fmt.Errorf("revocation list %s: %w", c.CRL, err)
	}
	return renewed, nil
}

func parseLists(text string, trusted []*x509.Certificate) (lists []revocationList, err error) {
	encoded := [][]byte{[]byte(text)}
	if begun := strings.Count(text, "-----BEGIN"); begun > 0 {
		encoded = nil
		unmarked := []byte(strings.TrimPrefix(text, "\ufeff"))
		for block, rest := pem.Decode(unmarked); block != nil; block, rest = pem.Decode(rest) {
			begun--
			if block.Type == "X509 CRL" {
				encoded = append(encoded, block.Bytes)
			}
		}
		if begun > 0 || len(encoded) == 0 {
			return nil, errors.New("expected complete PEM blocks of type X509 CRL")
		}
	}
	for _, der := range encoded {
		l, err := parseList(der, trusted)
		if err != nil {
			return nil, err
		}
		lists = append(lists, l)
	}
	return lists, nil
}

// parseList parses one revocation list, and verifies its signature if the trust store has the
// issuer. The list of an intermediate authority, whose certificate only peers send, is enforced
// without verification. That is safe, because a list can only refuse certificates.
func parseList(der []byte, trusted []*x509.Certificate) (revocationList, error) {
	parsed, err := x509.ParseRevocationList(der)
	if err != nil {
		return revocationList{}, fmt.Errorf("not a PEM or DER list of version 2 (openssl ca needs a crlnumber file): %w", err)
	}
	l := revocationList{
		issuer: parsed.RawIssuer, keyID: parsed.AuthorityKeyId, issuerName: parsed.Issuer.String(),
		thisUpdate: parsed.ThisUpdate, nextUpdate: parsed.NextUpdate, serials: map[string]bool{},
	}
	issuers := l.issuersAmong(trusted)
	if len(issuers) > 0 && !slices.ContainsFunc(issuers, func(ca *x509.Certificate) bool {
		return ca.CheckSignature(parsed.SignatureAlgorithm, parsed.RawTBSRevocationList, parsed.Signature) == nil
	}) {
		return l, fmt.Errorf("the list of certificates revoked by %s is not signed by that authority", l.issuerName)
	}
	for _, entry := range parsed.RevokedCertificateEntries {
		l.serials[entry.SerialNumber.Text(16)] = entry.ReasonCode != reasonRemoveFromCRL
	}
	return l, nil
}

func (l revocationList) issuersAmong(trusted []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(trusted), func(ca *x509.Certificate) bool {
		return !l.isIssuedBy(ca.RawSubject, ca.SubjectKeyId)
	})
}

// checkMayReplace refuses a file that goes back to an older list, or lacks the list of a trusted
// authority.
func (r *revocations) checkMayReplace(old *revocations, trusted []*x509.Certificate) error {
	for _, before := range old.lists {
		found, newer := false, false
		for _, l := range r.lists {
			if l.isIssuedBy(before.issuer, before.keyID) {
				found, newer = true, newer || !l.thisUpdate.Before(before.thisUpdate)
			}
		}
		switch {
		case found && !newer:
			return fmt.Errorf("the list of certificates revoked by %s is older than the one in force", before.issuerName)
		case !found && len(before.issuersAmong(trusted)) > 0:
			return fmt.Errorf("the list of certificates revoked by %s is missing", before.issuerName)
		}
	}
	return nil
}

// checkNotOverdue returns an error if a list is past its next update.
func (r *revocations) checkNotOverdue(path string, now time.Time) error {
	if r == nil {
		return nil
	}
	for _, l := range r.lists {
		if !l.nextUpdate.IsZero() && now.After(l.nextUpdate) {
			return fmt.Errorf("revocation list %s: the list of %s was due for an update at %s",
				path, l.issuerName, l.nextUpdate.Format(time.RFC3339))
		}
	}
	return nil
}
