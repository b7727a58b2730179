package certs

import (
	"crypto/x509"
	"net"
	"os"
	"strings"
)

// Go's x509 package rejects two things that Java accepts and that old clusters still use: negative
// serial numbers, and a host name in the common name. A company cannot reissue a cluster's
// certificates just to migrate away from it, so both are accepted here.

// AcceptNegativeSerials lets this process read certificates with a negative serial number, as Go
// did before 1.23, unless GODEBUG overrides that. Call it before reading a store or connecting to a
// peer.
//
// It sets the environment variable, which the runtime watches. A directive in go.mod would not
// apply to a program that embeds a broker, and a custom parser would be used by neither crypto/tls
// nor go-pkcs12.
func AcceptNegativeSerials() {
	const variable, setting = "GODEBUG", "x509negativeserial="
	if now := os.Getenv(variable); !strings.Contains(now, setting) {
		_ = os.Setenv(variable, strings.TrimPrefix(now+","+setting+"1", ",")) // it fails only for an invalid name
	}
}

// VerifyHost checks that a certificate is for a host, as Java does: the common name counts if the
// certificate lists no DNS name, but never for an IP address.
func VerifyHost(leaf *x509.Certificate, host string) error {
	err := leaf.VerifyHostname(host)
	if err == nil || len(leaf.DNSNames) > 0 || net.ParseIP(host) != nil {
		return err
	}
	return (&x509.Certificate{DNSNames: []string{leaf.Subject.CommonName}}).VerifyHostname(host)
}
