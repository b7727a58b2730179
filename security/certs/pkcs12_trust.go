package certs

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"slices"
)

// oidJavaTrusted is the attribute with which `keytool -importcert` marks a certificate.
var oidJavaTrusted = asn1.ObjectIdentifier{2, 16, 840, 1, 113894, 746875, 1, 1}

// dropUntrusted applies Java's rule to a PKCS12 trust store that has keys: it trusts the certificate
// of each key, and the certificates that are marked as trusted.
func (c *storeContents) dropUntrusted(data []byte) error {
	marked, err := markedCertificates(data, c.password)
	if err != nil {
		return err
	}
	for _, key := range c.keys {
		if own := c.certificateOf(key); own != nil {
			marked[string(own.Raw)] = true
		}
	}
	all := c.certs
	c.certs = nil
	for i, cert := range all {
		switch {
		case slices.ContainsFunc(all[:i], cert.Equal): // keytool stores a marked issuer twice
		case marked[string(cert.Raw)]:
			c.certs = append(c.certs, cert)
		default:
			c.untrusted = append(c.untrusted, cert)
		}
	}
	return nil
}

// typedValue is SEQUENCE { kind, [0] value }, which a bag follows with attributes.
type typedValue struct {
	Kind       asn1.ObjectIdentifier
	Value      asn1.RawValue `asn1:"explicit,tag:0"`
	Attributes []attribute   `asn1:"set,optional"`
}

type attribute struct{ Kind asn1.ObjectIdentifier }

// markedCertificates returns the DER encodings of the certificates that have Java's mark. go-pkcs12
// must have accepted the file. It does not return the marks, so this decrypts the bags again.
func markedCertificates(data []byte, password string) (map[string]bool, error) {
	encoded, err := itemsOf(data)
	if err != nil {
		return nil, err
	}
	var items []typedValue
	if _, err := asn1.Unmarshal(sequence(encoded), &items); err != nil {
		return nil, err
	}
	marked := map[string]bool{}
	isMark := func(a attribute) bool { return a.Kind.Equal(oidJavaTrusted) }
	for _, item := range items {
		bags, err := bagsOf(item, password, bmpString(password))
		if err != nil && password == "" { // some programs encode this password without a terminator
			bags, err = bagsOf(item, "", nil)
		}
		if err != nil {
			return nil, err
		}
		for _, bag := range bags {
			if !bag.Kind.Equal(oidCertBag) || !slices.ContainsFunc(bag.Attributes, isMark) {
				continue
			}
			var cert struct {
				Kind asn1.ObjectIdentifier
				DER  []byte `asn1:"explicit,tag:0"`
			}
			if _, err := asn1.Unmarshal(bag.Value.Bytes, &cert); err != nil {
				return nil, err
			}
			marked[string(cert.DER)] = true
		}
	}
	return marked, nil
}

func bagsOf(item typedValue, password string, bmpPassword []byte) (bags []typedValue, err error) {
	var plain []byte
	var encrypted struct {
		Version int
		Content struct {
			Kind      asn1.ObjectIdentifier
			Algorithm pkix.AlgorithmIdentifier
			Data      []byte `asn1:"tag:0"`
		}
	}
	if item.Kind.Equal(oidData) {
		_, err = asn1.Unmarshal(item.Value.Bytes, &plain)
	} else if _, err = asn1.Unmarshal(item.Value.Bytes, &encrypted); err == nil {
		plain, err = decrypt(encrypted.Content.Algorithm, encrypted.Content.Data, password, bmpPassword)
	}
	if err == nil {
		_, err = asn1.Unmarshal(plain, &bags) // it ignores the padding
	}
	return bags, err
}
