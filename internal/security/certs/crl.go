package certs

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"
)

// Certificate revocation lists (CRLs, RFC 5280) come from one file, which the operator updates.
// Whatever happens to that file, a revoked certificate stays revoked and the others keep working: a
// list past its next update time is still enforced, and a list stays in effect until it is replaced
// by one from the same CA that is no older. Rejecting all peers instead would turn a late cron job
// into an outage. The lists in effect are saved, so that this also holds across a restart.

// ErrRevoked means that a certificate is on a revocation list.
var ErrRevoked = errors.New("the certificate is revoked")

const (
	reasonRemoveFromCRL = 8 // marks an entry of a delta list that cancels a revocation
	derSequence         = 0x30
	pemList             = "X509 CRL"
)

// revocations is the immutable set of revocation lists in effect.
type revocations struct {
	text  string // of the file
	lists []revocationList
}

type revocationList struct {
	der                    []byte
	issuer, keyID          []byte // keyID may be empty
	issuerName             string
	number                 *big.Int
	thisUpdate, nextUpdate time.Time
	serials                map[string]bool
	fromEarlierFile        bool // the list comes from an earlier version of the file
}

// isIssuedBy reports whether the list comes from this issuer. It compares key ids too, because the
// old and the new CA of a rotation may have the same name.
func (l revocationList) isIssuedBy(issuer, keyID []byte) bool {
	return bytes.Equal(l.issuer, issuer) && (len(l.keyID) == 0 || len(keyID) == 0 || bytes.Equal(l.keyID, keyID))
}

// CheckRevocation returns an error that wraps ErrRevoked if the peer's certificate or one of its
// CAs is revoked. It serves as tls.Config.VerifyConnection, and also checks established
// connections. A CA for which no list has ever been loaded has revoked nothing.
func (m *Material) CheckRevocation(state tls.ConnectionState) error {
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

// CheckRevocation is Material.CheckRevocation with the newest lists.
func (s *Source) CheckRevocation(state tls.ConnectionState) error {
	return s.Current().CheckRevocation(state)
}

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
	if err != nil {
		return old, fmt.Errorf("%w %s: %w", ErrRevocationList, c.CRL, err)
	}
	if old != nil {
		renewed = renewed.mergeWith(old.lists)
	}
	return renewed, nil
}

// splitLists returns the DER of each list in a file, which may be several files joined together.
func splitLists(text string) (encoded [][]byte, err error) {
	rest := []byte(text)
	for {
		var value asn1.RawValue
		after, err := asn1.Unmarshal(rest, &value)
		if err != nil || rest[0] != derSequence {
			break
		}
		encoded, rest = append(encoded, value.FullBytes), after
	}
	begun := bytes.Count(rest, []byte(pemBegin))
	if begun == 0 {
		if len(encoded) == 0 || len(bytes.TrimSpace(rest)) > 0 {
			encoded = append(encoded, rest) // parseList reports what is wrong with it
		}
		return encoded, nil
	}
	rest = bytes.ReplaceAll(rest, []byte("\ufeff"), nil)
	isText := bytes.IndexByte(rest, 1) < 0 // every DER list has this byte, in its version
	for block, rest := pem.Decode(rest); block != nil; block, rest = pem.Decode(rest) {
		begun--
		if block.Type == pemList {
			encoded = append(encoded, block.Bytes)
		}
	}
	if begun > 0 || len(encoded) == 0 || !isText {
		return nil, errors.New("expected only complete PEM blocks of type " + pemList)
	}
	return encoded, nil
}

func parseLists(text string, trusted []*x509.Certificate) (lists []revocationList, err error) {
	encoded, err := splitLists(text)
	if err != nil {
		return nil, err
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
// issuer. The list of an intermediate CA, whose certificate only peers send, is enforced without
// verification. That is safe, because a list can only cause certificates to be rejected.
func parseList(der []byte, trusted []*x509.Certificate) (revocationList, error) {
	parsed, err := x509.ParseRevocationList(der)
	if err != nil {
		return revocationList{}, fmt.Errorf("not a version 2 CRL in PEM or DER format: %w; to create a version 2 "+
			"CRL with `openssl ca`, configure a crlnumber file", err)
	}
	l := revocationList{
		der: der, number: cmp.Or(parsed.Number, new(big.Int)),
		issuer: parsed.RawIssuer, keyID: parsed.AuthorityKeyId, issuerName: parsed.Issuer.String(),
		thisUpdate: parsed.ThisUpdate, nextUpdate: parsed.NextUpdate, serials: map[string]bool{},
	}
	issuers := l.issuersAmong(trusted)
	if len(issuers) > 0 && !slices.ContainsFunc(issuers, func(ca *x509.Certificate) bool {
		return ca.CheckSignature(parsed.SignatureAlgorithm, parsed.RawTBSRevocationList, parsed.Signature) == nil
	}) {
		return l, fmt.Errorf("the revocation list names %s as its issuer, but is not signed by that CA", l.issuerName)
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

// mergeWith returns r plus the earlier lists that none of its own lists replaces.
func (r *revocations) mergeWith(earlier []revocationList) *revocations {
	all := &revocations{text: r.text, lists: slices.Clone(r.lists)}
	for _, before := range earlier {
		replaces := func(l revocationList) bool {
			return l.isIssuedBy(before.issuer, before.keyID) &&
				cmp.Or(l.thisUpdate.Compare(before.thisUpdate), l.number.Cmp(before.number)) >= 0
		}
		if !slices.ContainsFunc(r.lists, replaces) {
			before.fromEarlierFile = true
			all.lists = append(all.lists, before)
		}
	}
	return all
}

// checkCurrent returns an error if a list in the file is overdue or older than the one in effect,
// or if the list of a trusted CA is no longer in the file. The list of any other CA may be absent,
// because that CA may have been retired.
func (r *revocations) checkCurrent(path string, trusted []*x509.Certificate, now time.Time) error {
	if r == nil {
		return nil
	}
	for _, l := range r.lists {
		inFile := func(other revocationList) bool { return !other.fromEarlierFile && other.isIssuedBy(l.issuer, l.keyID) }
		var problem string
		switch {
		case l.fromEarlierFile && slices.ContainsFunc(r.lists, inFile):
			problem = "is older than the one in use"
		case l.fromEarlierFile && len(l.issuersAmong(trusted)) > 0:
			problem = "is missing"
		case !l.fromEarlierFile && !l.nextUpdate.IsZero() && now.After(l.nextUpdate):
			problem = "was due for an update at " + l.nextUpdate.Format(time.RFC3339)
		default:
			continue
		}
		return fmt.Errorf("revocation list %s: the list issued by %s %s", path, l.issuerName, problem)
	}
	return nil
}
