package clientauth

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/security/certs"
)

// TLS builds the client's TLS settings. Pass them through TLSConfigForBroker to connect to a
// broker.
func (s Settings) TLS() (*tls.Config, error) {
	certs.AcceptNegativeSerials()
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: s[SettingTLSServerName]}
	if s[SettingTrustedCAs] != "" {
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM([]byte(s[SettingTrustedCAs])) {
			return nil, errors.New(SettingTrustedCAs + " contains no PEM certificate")
		}
	}
	if s[SettingCertificateChain] != "" || s[SettingPrivateKey] != "" {
		pair, err := tls.X509KeyPair([]byte(s[SettingCertificateChain]), []byte(s[SettingPrivateKey]))
		if err != nil {
			return nil, fmt.Errorf("%s and %s: %w", SettingCertificateChain, SettingPrivateKey, err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	s.disableTLSChecks(c)
	return c, nil
}

// disableTLSChecks drops the checks that the settings turn off. Without the check of host names the
// chain is still checked, as in Kafka's clients.
func (s Settings) disableTLSChecks(c *tls.Config) {
	c.InsecureSkipVerify = strings.EqualFold(s[SettingCertVerification], "false")
	if c.InsecureSkipVerify || s[SettingHostnameCheck] != HostnameCheckNone {
		return
	}
	c.InsecureSkipVerify = true
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		_, err := VerifyChains(c.RootCAs, cs.PeerCertificates)
		return err
	}
}

// VerifyChains returns the chains from a server's certificate to the roots. It checks no host name.
func VerifyChains(roots *x509.CertPool, presented []*x509.Certificate) ([][]*x509.Certificate, error) {
	o := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
	for _, i := range presented[1:] {
		o.Intermediates.AddCert(i)
	}
	return presented[0].Verify(o)
}

// TLSConfigForBroker returns the TLS configuration for one connection to addr. It verifies the
// broker's host name as Kafka's clients do, which crypto/tls cannot, because it ignores the common
// name. Each address needs its own configuration, because the verification callback does not
// receive the host if that is an IP address.
func TLSConfigForBroker(c *tls.Config, addr string) *tls.Config {
	if c.InsecureSkipVerify { // the user has turned the check off
		return c
	}
	host, _, _ := net.SplitHostPort(addr) // the dial reports a bad address
	c = c.Clone()
	c.ServerName, c.InsecureSkipVerify = cmp.Or(c.ServerName, host), true
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		if err := verifyBroker(c.RootCAs, cs.PeerCertificates, c.ServerName); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: cs.PeerCertificates, Err: err}
		}
		return nil
	}
	return c
}

func verifyBroker(roots *x509.CertPool, presented []*x509.Certificate, host string) error {
	chains, err := VerifyChains(roots, presented)
	if err != nil {
		return err
	}
	// Go applies a CA's name constraints only to subject alternative names, so a common name would
	// bypass them.
	if slices.ContainsFunc(slices.Concat(chains...), func(c *x509.Certificate) bool {
		return len(c.PermittedDNSDomains)+len(c.ExcludedDNSDomains) > 0
	}) {
		return presented[0].VerifyHostname(host)
	}
	return certs.VerifyHost(presented[0], host)
}

// AddTrustedCAs adds certificate authorities to the trusted ones.
func (s Settings) AddTrustedCAs(authorities []*x509.Certificate) {
	var text strings.Builder
	for _, a := range authorities {
		text.WriteString(toPEM("CERTIFICATE", a.Raw))
	}
	s[SettingTrustedCAs] += text.String()
}

// SetClientCertificate sets the client's own certificate and key.
func (s Settings) SetClientCertificate(pair *tls.Certificate) error {
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		return err
	}
	s[SettingPrivateKey], s[SettingCertificateChain] = toPEM("PRIVATE KEY", key), ""
	for _, der := range pair.Certificate {
		s[SettingCertificateChain] += toPEM("CERTIFICATE", der)
	}
	return nil
}

func toPEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}
