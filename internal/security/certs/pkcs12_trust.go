package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"slices"
	"strings"

	"software.sslmate.com/src/go-pkcs12"
)

// oidJavaTrusted is the attribute with which `keytool -importcert` marks a certificate.
const oidJavaTrusted = "2.16.840.1.113894.746875.1.1"

// dropUntrusted applies Java's rule to a PKCS12 trust store that has keys: it trusts the certificate
// of each key, and the certificates that are marked as trusted.
//
// go-pkcs12 reveals only whether a file has any marks. If it does, Java wrote it, and the order of
// the certificates shows which are marked: a key's chain directly follows the key's certificate, and
// every other certificate is a trusted entry. An issuer that is also trusted appears twice.
func (c *storeContents) dropUntrusted(data []byte) {
	var own, marked []*x509.Certificate
	for _, key := range c.keys {
		if cert := c.certificateOf(key); cert != nil {
			own = append(own, cert)
		}
	}
	if hasTrustMarks(data, c.password) {
		inChain := false
		for i, cert := range c.certs {
			inChain = slices.ContainsFunc(own, cert.Equal) || inChain && issued(cert, c.certs[i-1])
			if !inChain {
				marked = append(marked, cert)
			}
		}
		if len(marked) == 0 { // the one trusted entry looks like the end of the chain
			marked = c.certs[len(c.certs)-1:]
		}
	}
	all, trusted := c.certs, slices.Concat(own, marked)
	c.certs = nil
	for i, cert := range all {
		switch {
		case slices.ContainsFunc(all[:i], cert.Equal):
		case slices.ContainsFunc(trusted, cert.Equal):
			c.certs = append(c.certs, cert)
		default:
			c.untrusted = append(c.untrusted, cert)
		}
	}
}

// issued reports whether issuer continues a chain after cert.
func issued(issuer, cert *x509.Certificate) bool {
	return bytes.Equal(issuer.RawSubject, cert.RawIssuer) && !bytes.Equal(cert.RawSubject, cert.RawIssuer)
}

// hasTrustMarks reports whether a file that go-pkcs12 has accepted has a trusted entry. ToPEM rejects
// that attribute by name. It gets one item at a time, because it also rejects some kinds of keys.
func hasTrustMarks(data []byte, password string) bool {
	var items []asn1.RawValue
	encoded, _ := itemsOf(data) // after an error, no certificate counts as marked
	_, _ = asn1.Unmarshal(sequence(encoded), &items)
	return slices.ContainsFunc(items, func(one asn1.RawValue) bool {
		//lint:ignore SA1019 It is deprecated for mislabelling keys, and only its error is used.
		_, err := pkcs12.ToPEM(buildPKCS12(password, one.FullBytes, item()), password)
		return err != nil && strings.Contains(err.Error(), oidJavaTrusted)
	})
}
