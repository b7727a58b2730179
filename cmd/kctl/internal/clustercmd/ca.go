package clustercmd

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io/fs"
	"net"
	"os"
	"slices"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/util/vfs"
)

const (
	authorityLifetime  = 20 * 365 * 24 * time.Hour
	clockSkewAllowance = time.Hour // certificates are backdated, for clocks that lag
)

// certAuthority is a certificate authority (CA). If its key pair is the zero value, it creates
// self-signed certificates.
type certAuthority struct {
	pair    tls.Certificate
	now     time.Time
	unsaved []byte // a newly created key pair, as PEM
}

// openAuthority is like readAuthority, but saves the CA if it is new. It also writes the
// certificate, without the key, to the file base+".pem".
func openAuthority(base, name string, now time.Time) (*certAuthority, error) {
	a, err := readAuthority(base, name, now)
	if err != nil {
		return nil, err
	}
	if a.unsaved != nil {
		if err := vfs.WriteUserFile(base+".key", a.unsaved, 0o600, 0o755); err != nil {
			return nil, exit.Wrap(base+".key", err)
		}
	}
	return a, vfs.WriteUserFile(base+".pem", a.certificate(), 0o644, 0o755)
}

// readAuthority reads a CA from the file base+".key", or creates one in memory if the CA does not
// exist yet.
func readAuthority(base, name string, now time.Time) (*certAuthority, error) {
	a := &certAuthority{now: now}
	data, err := os.ReadFile(base + ".key")
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(base + ".pem"); err == nil {
			return nil, &exit.Error{
				Status: exit.PreconditionFailed, Text: base + ".key is missing; kctl will not generate a new certificate " +
					"authority (CA), because existing brokers and clients would not trust it",
				Advice: "restore the key file, or create a new CA in a different --dir",
			}
		}
		data, err = newAuthority(name, now)
		a.unsaved = data
	}
	if err == nil {
		a.pair, err = tls.X509KeyPair(data, data)
	}
	if err != nil {
		return nil, exit.Wrap(base+".key", err)
	}
	return a, nil
}

// newAuthority returns the key and certificate of a new CA as PEM.
func newAuthority(name string, now time.Time) ([]byte, error) {
	usage := x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	template := x509.Certificate{IsCA: true, MaxPathLenZero: true, KeyUsage: usage}
	return (&certAuthority{now: now}).sign(template, name, authorityLifetime)
}

func (a *certAuthority) certificate() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.pair.Leaf.Raw})
}

// sign returns a new key and its certificate as PEM.
func (a *certAuthority) sign(template x509.Certificate, name string, lifetime time.Duration) ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template.Subject, template.BasicConstraintsValid = pkix.Name{CommonName: name}, true
	template.NotBefore, template.NotAfter = a.now.Add(-clockSkewAllowance), a.now.Add(lifetime)
	parent, signer := a.pair.Leaf, a.pair.PrivateKey
	if parent == nil {
		parent, signer = &template, key
	}
	if template.NotAfter.After(parent.NotAfter) {
		return nil, exit.Usagef("the certificate authority expires on %s, and a certificate cannot be valid beyond "+
			"that date; specify a shorter --valid",
			parent.NotAfter.Format(time.DateOnly))
	}
	certificate, err := x509.CreateCertificate(rand.Reader, &template, parent, key.Public(), signer)
	if err != nil {
		return nil, err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	return slices.Concat(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})), err
}

// issue writes a new key and its certificate into one file, so that a broker never reads a renewed
// key with the old certificate.
func (a *certAuthority) issue(path, name string, hosts []string, lifetime time.Duration, usage ...x509.ExtKeyUsage) error {
	template := x509.Certificate{KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: usage}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	data, err := a.sign(template, name, lifetime)
	if err != nil {
		return err
	}
	return vfs.WriteUserFile(path, data, 0o600, 0o755)
}

// readOrCreateFile returns the content of a file, which it creates with data if it is missing.
func readOrCreateFile(path string, data []byte) ([]byte, error) {
	if old, err := os.ReadFile(path); !errors.Is(err, fs.ErrNotExist) {
		return old, err
	}
	return data, vfs.WriteUserFile(path, data, 0o600, 0o755)
}
