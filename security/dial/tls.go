package dial

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// TLS builds the client's TLS settings.
func (s Settings) TLS() (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: s[ServerName]}
	if s[Trusted] != "" {
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM([]byte(s[Trusted])) {
			return nil, errors.New(Trusted + " holds no certificate in PEM")
		}
	}
	if s[Chain] != "" || s[Key] != "" {
		pair, err := tls.X509KeyPair([]byte(s[Chain]), []byte(s[Key]))
		if err != nil {
			return nil, fmt.Errorf("%s and %s: %w", Chain, Key, err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	s.disableTLSChecks(c)
	return c, nil
}

// disableTLSChecks drops the checks that the settings turn off. Without the check of host names the
// chain is still checked, as in Kafka's clients.
func (s Settings) disableTLSChecks(c *tls.Config) {
	c.InsecureSkipVerify = strings.EqualFold(s[Verification], "false")
	if c.InsecureSkipVerify || s[HostCheck] != NoHostCheck {
		return
	}
	c.InsecureSkipVerify = true
	roots := c.RootCAs
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		o := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
		for _, i := range cs.PeerCertificates[1:] {
			o.Intermediates.AddCert(i)
		}
		_, err := cs.PeerCertificates[0].Verify(o)
		return err
	}
}

// Trust adds certificate authorities to the trusted ones.
func (s Settings) Trust(authorities []*x509.Certificate) {
	var text strings.Builder
	for _, a := range authorities {
		text.WriteString(toPEM("CERTIFICATE", a.Raw))
	}
	s[Trusted] += text.String()
}

// Present sets the client's own certificate and key.
func (s Settings) Present(pair *tls.Certificate) error {
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		return err
	}
	s[Key], s[Chain] = toPEM("PRIVATE KEY", key), ""
	for _, der := range pair.Certificate {
		s[Chain] += toPEM("CERTIFICATE", der)
	}
	return nil
}

func toPEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}
