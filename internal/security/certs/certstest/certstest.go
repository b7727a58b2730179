// Package certstest issues certificates for tests.
package certstest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// KeyPair is a key with its certificate.
type KeyPair struct {
	Key             *ecdsa.PrivateKey
	Cert            *x509.Certificate
	KeyPEM, CertPEM string
}

// NewCA returns a self-signed CA.
func NewCA(name string, edits ...func(*x509.Certificate)) *KeyPair {
	return (*KeyPair)(nil).Issue(name, append(edits, AsCA)...)
}

// AsCA makes Issue return an intermediate CA.
func AsCA(c *x509.Certificate) { c.IsCA, c.BasicConstraintsValid = true, true }

// ValidDays makes a certificate valid between two days, counted from now.
func ValidDays(from, to int) func(*x509.Certificate) {
	return func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().UTC().AddDate(0, 0, from), time.Now().UTC().AddDate(0, 0, to)
	}
}

// WithOnlyKeyUsage limits a certificate to one usage.
func WithOnlyKeyUsage(usage x509.ExtKeyUsage) func(*x509.Certificate) {
	return func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{usage} }
}

// KeyStore returns a key store in PEM, with further certificates.
func (ca *KeyPair) KeyStore(others ...*KeyPair) string {
	parts := []string{ca.KeyPEM, ca.CertPEM}
	for _, p := range others {
		parts = append(parts, p.CertPEM)
	}
	return strings.Join(parts, "")
}

// Issue returns a client and server certificate for 127.0.0.1 that is valid for 30 days.
func (ca *KeyPair) Issue(name string, edits ...func(*x509.Certificate)) *KeyPair {
	return ca.IssueForKey(Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), name, edits...)
}

// IssueForKey is Issue for an existing key, as when a CA is renewed or cross-signed.
func (ca *KeyPair) IssueForKey(key *ecdsa.PrivateKey, name string, edits ...func(*x509.Certificate)) *KeyPair {
	p := &KeyPair{Key: key, Cert: &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(30 * 24 * time.Hour),
	}}
	for _, edit := range edits {
		edit(p.Cert)
	}
	if ca == nil {
		ca = p
	}
	p.Cert = Must(x509.ParseCertificate(Must(x509.CreateCertificate(rand.Reader, p.Cert, ca.Cert, p.Key.Public(), ca.Key))))
	p.CertPEM = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Cert.Raw}))
	p.KeyPEM = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: Must(x509.MarshalPKCS8PrivateKey(p.Key))}))
	return p
}

// CRL returns a revocation list in PEM that was issued at a time and is due a day later.
func (ca *KeyPair) CRL(at time.Time, revoked ...*KeyPair) string {
	list := &x509.RevocationList{Number: big.NewInt(at.UnixMilli()), ThisUpdate: at, NextUpdate: at.Add(24 * time.Hour)}
	for _, p := range revoked {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: p.Cert.SerialNumber, RevocationTime: at})
	}
	issuer := *ca.Cert
	issuer.KeyUsage |= x509.KeyUsageCRLSign
	der := Must(x509.CreateRevocationList(rand.Reader, list, &issuer, ca.Key))
	return string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}))
}

// Pool returns a pool that trusts only ca.
func (ca *KeyPair) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(ca.Cert)
	return pool
}

// WriteTempFile writes a temporary file and returns its path.
func WriteTempFile(t testing.TB, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// ReplaceViaSymlink replaces path with a symbolic link to a new file in one step, as Kubernetes
// does.
func ReplaceViaSymlink(t testing.TB, path, content string) {
	err := os.Symlink(WriteTempFile(t, content), path+".new")
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Must panics on an error in the set-up of a test.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
