package certs

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/textfile"
)

const maxFileBytes = 16 << 20

// Config specifies the location of a key and of the trusted certificates. A store is either a path
// or PEM text.
type Config struct {
	KeyStore         string // path
	KeyFile          string // path of a PEM key, if KeyStore has only the chain
	KeyPEM           string // the key and its chain
	KeyStorePassword string
	KeyPassword      string

	TrustStore         string // path; with neither this nor TrustPEM, the system's certificates are trusted
	TrustPEM           string
	TrustStorePassword string

	CRL string // path of revocation lists for the peers' certificates; empty: none

	Role            Role
	AllowDNChanges  bool // a renewal may change the subject
	AllowSANChanges bool // a renewal may drop host names and addresses
}

// Material is one immutable version of the contents of a key store and a trust store: a certificate
// with its private key, and the trusted certificates.
type Material struct {
	Certificate *tls.Certificate    // its Leaf field is set
	Pool        *x509.CertPool      // nil: the system's
	Trusted     []*x509.Certificate // the certificates in Pool
	// TrustWarning names the certificates of the trust store that are not trusted, if any.
	TrustWarning string

	presented []*x509.Certificate // the parsed certificates of Certificate
	revoked   *revocations        // nil: there are no lists
}

// An error of Load wraps one of these if the key store is not its cause.
var (
	ErrTrustStore     = errors.New("trust store")
	ErrRevocationList = errors.New("revocation list")
)

// Load reads the stores once.
func (c Config) Load() (*Material, error) {
	files, err := c.read()
	if err != nil {
		return nil, err
	}
	m, err := c.parse(files)
	if err == nil {
		m.revoked, err = c.readRevocations(nil, m.Trusted)
	}
	return m, err
}

// stores is the content of the key store and the trust store.
type stores struct{ key, trust string }

func (c Config) read() (stores, error) {
	chain, chainErr := readFile(c.KeyStore)
	key, keyErr := readFile(c.KeyFile)
	trust, trustErr := readFile(c.TrustStore)
	if trustErr != nil {
		trustErr = fmt.Errorf("%w: %w", ErrTrustStore, trustErr)
	}
	return stores{key: chain + key + c.KeyPEM, trust: trust + c.TrustPEM}, cmp.Or(chainErr, keyErr, trustErr)
}

func readFile(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	data, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if len(data) > maxFileBytes {
		return "", fmt.Errorf("%s is larger than %d MiB", path, maxFileBytes>>20)
	}
	if text, err := textfile.DecodeText(data); err == nil && bytes.Contains(text, []byte(pemBegin)) {
		data = text
	}
	return string(data), err
}

func (c Config) parse(files stores) (*Material, error) {
	pair, presented, err := readKeyPair([]byte(files.key), c.KeyStorePassword, c.KeyPassword)
	if err != nil {
		return nil, fmt.Errorf("key store %s: %w", cmp.Or(c.KeyStore, "text"), err)
	}
	m, err := c.parseTrust(files.trust)
	if err != nil {
		return nil, err
	}
	m.Certificate, m.presented = pair, presented
	return &m, nil
}

// LoadTrust reads only the trust store. It returns nil if there is none.
func (c Config) LoadTrust() (*x509.CertPool, error) {
	files, err := c.read()
	if err != nil {
		return nil, err
	}
	m, err := c.parseTrust(files.trust)
	return m.Pool, err
}

// parseTrust returns a Material that has only the trusted certificates.
func (c Config) parseTrust(store string) (Material, error) {
	if c.TrustStore == "" && c.TrustPEM == "" {
		return Material{}, nil
	}
	trusted, warning, err := ReadTrustStore([]byte(store), c.TrustStorePassword)
	if err != nil {
		return Material{}, fmt.Errorf("%w %s: %w", ErrTrustStore, cmp.Or(c.TrustStore, "text"), err)
	}
	return Material{Pool: poolOf(trusted), Trusted: trusted, TrustWarning: warning}, nil
}

// Hosts returns the DNS names and IP addresses for which a certificate is valid.
func Hosts(cert *x509.Certificate) []string {
	all := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		all = append(all, ip.String())
	}
	return all
}

// Source provides the newest valid contents (Material) of the stores that a Config names. A Watcher
// keeps it up to date.
type Source struct {
	name    string
	current atomic.Pointer[Material]
	clients clientsAtRisk

	// Guarded by the watcher's mutex.
	config Config
	last   struct { // the last parse, which is slow for encrypted stores
		config   Config
		files    stores
		material *Material
		err      error
	}
	verified     verification
	failure      string // why the last reload failed
	crlProblem   string // see Status.CRLProblem
	warned       time.Time
	trustWarning string       // the last one that was logged
	saved        *revocations // see saveLists
}

// Current returns the key and the certificates for a new connection.
func (s *Source) Current() *Material { return s.current.Load() }

// switchTo switches to the key stores and revocation lists of another Config. After an error
// nothing has changed.
func (s *Source) switchTo(config Config, now time.Time) error {
	m, err := s.readStores(config, now)
	if err != nil {
		return err
	}
	var old *revocations
	if s.Current() != nil && config.CRL == s.config.CRL {
		old = s.Current().revoked
	}
	revoked, err := config.readRevocations(old, m.Trusted)
	if err != nil && old == nil {
		return err
	}
	s.config = config
	s.publish(m, revoked)
	return nil
}

// reload reloads the key stores and the revocation lists separately, so that a bad key does not
// delay a revocation.
func (s *Source) reload(now time.Time) (storesErr, listsErr error) {
	m, storesErr := s.readStores(s.config, now)
	if storesErr != nil {
		m = s.Current()
	}
	revoked, listsErr := s.config.readRevocations(s.Current().revoked, m.Trusted)
	s.publish(m, revoked)
	return storesErr, listsErr
}

// publish makes newly loaded stores and revocation lists current. It keeps the current Material if
// nothing has changed, because its users compare pointers.
func (s *Source) publish(stores *Material, revoked *revocations) {
	if old := s.Current(); old == nil || old.Certificate != stores.Certificate || old.revoked != revoked {
		m := *stores
		m.revoked = revoked
		s.current.Store(&m)
		if old != nil && !slices.EqualFunc(old.Trusted, m.Trusted, (*x509.Certificate).Equal) {
			s.clients.reset() // their chains may now lead to other CAs
		}
	}
}

// readStores reads the key store and the trust store. To detect a change it compares contents and
// not modification times, so it also notices a swapped symbolic link.
func (s *Source) readStores(config Config, now time.Time) (*Material, error) {
	old, last := s.Current(), &s.last
	files, err := config.read()
	if err != nil {
		return nil, err
	}
	if old == nil || files != last.files || config != last.config {
		last.config, last.files = config, files
		last.material, last.err = config.parse(files)
	}
	if last.err != nil {
		return nil, last.err
	}
	if old != nil && old.Certificate != last.material.Certificate {
		if err := config.checkRenewal(old, *last.material, now); err != nil {
			return nil, err
		}
	}
	return last.material, nil
}
