package member

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"

	"github.com/karstlog/karst/config"
)

// clusterTLS makes the configuration for both directions of the cluster port, mutual; nil: plain text.
func clusterTLS(t config.Cluster) (func() *tls.Config, error) {
	if t.TLSCert == "" {
		return nil, nil
	}
	cert, err := tls.LoadX509KeyPair(t.TLSCert, t.TLSKey)
	if err != nil {
		return nil, fmt.Errorf("karst.cluster.tls.cert: %w", err)
	}
	pool, err := certPool(t.TLSCA)
	if err != nil {
		return nil, fmt.Errorf("karst.cluster.tls.ca: %w", err)
	}
	config := &tls.Config{
		Certificates: []tls.Certificate{cert}, RootCAs: pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13,
	}
	return func() *tls.Config { return config }, nil
}

func certPool(name string) (*x509.CertPool, error) {
	b, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(b) {
		return nil, fmt.Errorf("no certificate in %s", name)
	}
	return pool, nil
}
