package configload

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/authn"
	"github.com/karstlog/karst/internal/security/certs"
)

// ClusterCertConfig returns the locations of the cluster port's certificate, key, CA and revocation
// list.
func ClusterCertConfig(b *config.Broker) certs.Config {
	c := b.Cluster
	return certs.Config{
		KeyStore: c.TLSCert, KeyFile: c.TLSKey, TrustStore: c.TLSCA, CRL: c.TLSCRL, Role: certs.RoleClusterPort,
		AllowDNChanges: true,
	}
}

// verifyCertificates verifies the certificate of each port as its peers will.
func (l *loader) verifyCertificates(b *config.Broker, clustered bool) {
	if clustered && b.Cluster.TLSCert != "" && b.Cluster.TLS != config.ClusterTLSOff {
		l.verifyCertificate(ClusterCertConfig(b), "other brokers",
			storeOptions{"karst.cluster.tls.cert", "karst.cluster.tls.ca", "karst.cluster.tls.crl"})
	}
	for _, name := range slices.Sorted(maps.Keys(b.Security)) {
		t := b.Security[name].TLS
		if t == nil {
			continue
		}
		// An upgrade must not stop a broker that has already run with these settings. It logs a
		// warning instead.
		if conflict, ok := errors.AsType[*config.ConflictError](b.CheckTrustStore(name)); ok && !l.existing {
			l.reject(conflict, conflict.Names...)
			repeats := func(w Warning) bool { return strings.HasSuffix(conflict.Reason, w.Text) }
			l.Warnings = slices.DeleteFunc(l.Warnings, repeats)
		}
		options := storeOptions{"ssl.keystore.location", "ssl.truststore.location", "karst.ssl.crl.location"}
		if t.KeyStore == "" {
			options.key = "ssl.keystore.certificate.chain"
		}
		if t.TrustStore == "" {
			options.trust = "ssl.truststore.certificates"
		}
		for _, option := range []*string{&options.key, &options.trust, &options.crl} {
			if own := config.ListenerPrefix(name) + *option; l.has(own) {
				*option = own
			}
		}
		leaf := l.verifyCertificate(authn.CertConfig(t), "clients of listener "+name, options)
		for _, a := range b.Advertised {
			// This is not an error, because clients may be configured not to verify host names.
			if a.Name == name && leaf != nil && certs.VerifyHost(leaf, a.Host) != nil {
				l.warn(fmt.Sprintf("listener %s is advertised as %s, but its certificate is valid for %s, so clients "+
					"that verify host names cannot connect", name, a.Host, describeHosts(leaf)), "advertised.listeners")
			}
		}
	}
}

// storeOptions are the names of the settings for a port's key store, trust store and CRL.
type storeOptions struct{ key, trust, crl string }

// causeOf returns the setting that an error of certs.Config.Load is about.
func (o storeOptions) causeOf(err error) string {
	switch {
	case errors.Is(err, certs.ErrTrustStore):
		return o.trust
	case errors.Is(err, certs.ErrRevocationList):
		return o.crl
	}
	return o.key
}

// verifyCertificate returns the certificate, or nil if the stores cannot be read.
func (l *loader) verifyCertificate(stores certs.Config, peers string, options storeOptions) *x509.Certificate {
	report := l.rejectWith
	if l.existing || l.o.Embedded { // it may have run like this, or have other stores in its dynamic settings
		report = l.warn
	}
	m, err := stores.Load()
	if err != nil {
		// Settings are also validated on machines that do not have the files. Startup reports a
		// missing file.
		if !errors.As(err, new(*fs.PathError)) {
			report(peers+" cannot connect: "+err.Error(), options.causeOf(err))
		}
		return nil
	}
	if m.TrustWarning != "" {
		l.warn("for "+peers+", "+m.TrustWarning, options.trust)
	}
	switch v := m.Verify(stores.Role, time.Now()); {
	case v.Fault != nil:
		report(peers+" would reject this broker's certificate: "+v.Fault.Error(), options.key)
	case v.Warning != nil:
		l.warn(peers+" may reject this broker's certificate: "+v.Warning.Error(), options.key)
	}
	return m.Certificate.Leaf
}
