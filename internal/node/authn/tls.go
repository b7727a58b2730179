package authn

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs"
)

var clientAuth = map[string]tls.ClientAuthType{
	"none": tls.NoClientCert, "requested": tls.VerifyClientCertIfGiven, "required": tls.RequireAndVerifyClientCert,
}

func (p *settingErrors) checkTLS(t *config.TLS) {
	switch {
	case t.KeyStore == "" && t.ChainPEM == "":
		p.add("ssl.keystore.location", "TLS requires a key and a certificate; specify a PEM, PKCS12 or JKS file")
	case t.KeyStore != "" && t.ChainPEM != "":
		p.add("ssl.keystore.location", "ssl.keystore.certificate.chain is also set; remove one of the two settings")
	case t.KeyFile != "" && t.KeyPEM != "":
		p.add("karst.ssl.key.location", "ssl.keystore.key is also set; remove one of the two settings")
	}
	if t.TrustStore != "" && t.TrustPEM != "" {
		p.add("ssl.truststore.location", "ssl.truststore.certificates is also set; remove one of the two settings")
	}
	for _, store := range [][2]string{{"ssl.keystore.type", t.KeyStoreType}, {"ssl.truststore.type", t.TrustStoreType}} {
		if !slices.Contains([]string{"", "PEM", "PKCS12", "JKS"}, strings.ToUpper(store[1])) {
			p.add(store[0], "%s is not supported; convert the store to PEM, PKCS12 or JKS", store[1])
		}
	}
	if _, err := certs.ParsePrincipalMappingRules(t.PrincipalRules); err != nil {
		p.add("ssl.principal.mapping.rules", "%v", err)
	}
	if len(tlsVersions(t)) == 0 {
		p.add("ssl.enabled.protocols", "specify TLSv1.2, TLSv1.3 or both")
	} else if _, _, err := tlsConfig(t); err != nil {
		p.add("ssl.cipher.suites", "%v", err)
	}
}

// tlsVersions returns the enabled TLS versions. Like Java, it leaves out older versions even if
// they are listed.
func tlsVersions(t *config.TLS) (versions []uint16) {
	for name, version := range map[string]uint16{"TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13} {
		if len(t.Protocols) == 0 || slices.Contains(t.Protocols, name) {
			versions = append(versions, version)
		}
	}
	return versions
}

// tlsConfig returns a configuration without certificates, and the listed cipher suites that it cannot offer.
func tlsConfig(t *config.TLS) (c *tls.Config, skipped []string, err error) {
	// Small first records help browsers. A Kafka client waits for the whole response anyway.
	c = &tls.Config{ClientAuth: clientAuth[t.ClientAuth], DynamicRecordSizingDisabled: true}
	versions := tlsVersions(t)
	if len(t.CipherSuites) > 0 {
		var usable []uint16
		safe := tls.CipherSuites()
		for _, name := range t.CipherSuites {
			if i := slices.IndexFunc(safe, func(s *tls.CipherSuite) bool { return s.Name == name }); i >= 0 {
				c.CipherSuites, usable = append(c.CipherSuites, safe[i].ID), append(usable, safe[i].SupportedVersions...)
			} else {
				skipped = append(skipped, name)
			}
		}
		if versions = slices.DeleteFunc(versions, func(v uint16) bool { return !slices.Contains(usable, v) }); len(versions) == 0 {
			return nil, nil, errors.New("no usable cipher suite: none of the listed suites is both secure and " +
				"supported for ssl.enabled.protocols; remove the setting")
		}
		// crypto/tls does not let the caller choose the TLS 1.3 suites, so the list can only be
		// enforced after the handshake.
		if slices.Contains(versions, tls.VersionTLS13) && !slices.Contains(c.CipherSuites, tls.TLS_AES_128_GCM_SHA256) {
			return nil, nil, errors.New("with TLS 1.3, Karst always prefers TLS_AES_128_GCM_SHA256; add this suite " +
				"to ssl.cipher.suites, or list only TLS 1.2 suites")
		}
		c.VerifyConnection = func(s tls.ConnectionState) error {
			if !slices.Contains(c.CipherSuites, s.CipherSuite) {
				return fmt.Errorf("%s is not in ssl.cipher.suites", tls.CipherSuiteName(s.CipherSuite))
			}
			return nil
		}
	}
	c.MinVersion, c.MaxVersion = slices.Min(versions), slices.Max(versions)
	return c, skipped, nil
}

// CertConfig returns the locations and passwords of a listener's key store and trust store.
func CertConfig(t *config.TLS) certs.Config {
	return certs.Config{
		KeyStore: t.KeyStore, KeyFile: t.KeyFile, KeyPEM: t.ChainPEM + t.KeyPEM,
		KeyStorePassword: t.KeyStorePassword, KeyPassword: t.KeyPassword,
		TrustStore: t.TrustStore, TrustPEM: t.TrustPEM, TrustStorePassword: t.TrustStorePassword,
		AllowDNChanges: t.AllowDNChanges, AllowSANChanges: t.AllowSANChanges, CRL: t.CRL,
	}
}

func (ls *Listeners) configureTLS(l *listener, s *listenerSecurity) error {
	t := s.settings.TLS
	rules, err := certs.ParsePrincipalMappingRules(t.PrincipalRules)
	if err != nil {
		return err
	}
	base, skipped, err := tlsConfig(t)
	if err != nil {
		return err
	}
	if len(skipped) > 0 {
		ls.o.Logger.Warn("ignoring unknown or insecure cipher suites in ssl.cipher.suites",
			"listener", l.name, "suites", skipped)
	}
	if l.source != nil {
		err = ls.o.Certs.Reconfigure(l.source, CertConfig(t))
	} else {
		l.source, err = ls.o.Certs.Open(l.name, CertConfig(t))
	}
	s.TLS = withCertificates(base, l.source)
	if t.CRL != "" || t.ClientAuth != "none" {
		s.CheckCertificate = l.source.CheckOpenConnection
	}
	s.Principal = func(cert *x509.Certificate) (string, error) {
		user, err := rules.MapToUser(cert.RawSubject)
		if err != nil {
			return "", err
		}
		return "User:" + user, nil
	}
	return err
}

// withCertificates returns one configuration per version of the certificates. Each has its own session ticket keys, so
// sessions resume, but not after the trust store has changed.
func withCertificates(base *tls.Config, source *certs.Source) func() *tls.Config {
	var (
		mu       sync.Mutex
		material *certs.Material
		current  *tls.Config
	)
	return func() *tls.Config {
		mu.Lock()
		defer mu.Unlock()
		if m := source.Current(); m != material {
			material, current = m, base.Clone()
			current.Certificates, current.ClientCAs = []tls.Certificate{*m.Certificate}, m.Pool
			current.VerifyConnection = func(s tls.ConnectionState) error {
				if err := source.CheckHandshake(s); err != nil || base.VerifyConnection == nil {
					return err
				}
				return base.VerifyConnection(s)
			}
		}
		return current
	}
}
