// Package certs manages TLS certificates. It reads keys and certificates in the formats that Kafka
// accepts (PEM, JKS and PKCS12), and maps certificate subjects to user names
// (PrincipalMappingRules). As in Java, the format is detected from the content, and not from the
// configured type.
//
// A Config names a key store, a trust store and revocation lists. A Source provides their current
// content as Material. A Watcher reloads each Source when its files change, rejects a new
// certificate that peers would not accept (Verify), and reports certificates that expire soon.
package certs

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/sha1"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	keystore "github.com/pavlo-v-chernykh/keystore-go/v4"
	"golang.org/x/text/encoding/charmap"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

var (
	errStorePassword = errors.New("the store's password is wrong or missing, or the file is corrupt")
	errKeyPassword   = errors.New("the key's password (ssl.key.password) is wrong or missing")
	errKeyMismatch   = errors.New("the private key does not match the certificate")
)

// The advice for a store or a PEM key in an unsupported format.
const (
	convertStore = "convert it with: keytool -importkeystore -srckeystore FILE -destkeystore NEW.p12"
	convertKey   = "convert it with: openssl pkcs8 -topk8 -in KEY -out NEW"
)

// IsKeyMismatch reports whether a key store has a key, but no certificate for it.
func IsKeyMismatch(err error) bool { return errors.Is(err, errKeyMismatch) }

// IsWrongPassword reports whether a store could not be read because its password is wrong or
// missing.
func IsWrongPassword(err error) bool {
	return errors.Is(err, errStorePassword) || errors.Is(err, errKeyPassword)
}

// storeContents collects the entries of a store.
type storeContents struct {
	password, keyPassword string
	wantKeys              bool

	keys  []crypto.PrivateKey
	certs []*x509.Certificate
	// untrusted are the certificates of a PKCS12 trust store that are left out of certs.
	untrusted []*x509.Certificate
}

// ReadTrustStore returns the trusted certificates of a PEM, DER, JKS or PKCS12 file, at least one.
// As in Java, the issuers in the chain of a JKS or PKCS12 key are not trusted. For a PKCS12 file,
// the warning names them.
func ReadTrustStore(data []byte, password string) (trusted []*x509.Certificate, warning string, err error) {
	c := storeContents{password: password}
	if err := c.read(data); err != nil {
		return nil, "", err
	}
	var subjects []string
	for _, cert := range c.untrusted {
		subjects = append(subjects, cert.Subject.String())
	}
	if len(subjects) > 0 {
		warning = fmt.Sprintf("the trust store contains a private key, so these certificates in it are not trusted, "+
			"as in Java: %s; to trust one, add it with `keytool -importcert`, or use a trust store without a key",
			strings.Join(subjects, "; "))
	}
	return c.certs, warning, nil
}

// ReadCertificates is ReadTrustStore without the warning.
func ReadCertificates(data []byte, password string) ([]*x509.Certificate, error) {
	trusted, _, err := ReadTrustStore(data, password)
	return trusted, err
}

// ReadKeyPair returns the first key of a PEM, JKS or PKCS12 file that has a certificate, with its chain.
// An empty keyPassword means the store's password. Concatenate a PEM key and chain that come separately.
func ReadKeyPair(data []byte, password, keyPassword string) (*tls.Certificate, error) {
	pair, _, err := readKeyPair(data, password, keyPassword)
	return pair, err
}

// ReadKeyStoreChain returns the certificates that the owner of a key store presents, its own first.
func ReadKeyStoreChain(data []byte, password string) ([]*x509.Certificate, error) {
	_, presented, err := readKeyPair(data, password, "")
	return presented, err
}

func readKeyPair(data []byte, password, keyPassword string) (*tls.Certificate, []*x509.Certificate, error) {
	c := storeContents{password: password, keyPassword: cmp.Or(keyPassword, password), wantKeys: true}
	if err := c.read(data); err != nil {
		return nil, nil, err
	}
	if len(c.keys) == 0 {
		return nil, nil, errors.New("the file contains no private key")
	}
	for _, key := range c.keys {
		if leaf := c.certificateOf(key); leaf != nil {
			chain, der := c.chain(leaf)
			return &tls.Certificate{PrivateKey: key, Leaf: leaf, Certificate: der}, chain, nil
		}
	}
	return nil, nil, errKeyMismatch
}

// certificateOf returns the first certificate for a key, or nil.
func (c *storeContents) certificateOf(key crypto.PrivateKey) *x509.Certificate {
	for _, cert := range c.certs {
		signer, canSign := key.(crypto.Signer)
		public, known := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
		if canSign && known && public.Equal(signer.Public()) {
			return cert
		}
	}
	return nil
}

// chain returns leaf and then its issuers. Stores hold them in any order, and among unrelated certificates.
func (c *storeContents) chain(leaf *x509.Certificate) (chain []*x509.Certificate, der [][]byte) {
	chain = []*x509.Certificate{leaf}
	for i := 0; i < len(chain); i++ {
		der = append(der, chain[i].Raw)
		for _, issuer := range c.certs {
			if issuer.Subject.String() == chain[i].Issuer.String() && !slices.ContainsFunc(chain, issuer.Equal) {
				chain = append(chain, issuer)
			}
		}
	}
	return chain, der
}

func (c *storeContents) read(data []byte) (err error) {
	AcceptNegativeSerials()
	switch {
	case bytes.HasPrefix(data, []byte("\xfe\xed\xfe\xed")):
		err = c.readJKS(data)
	case bytes.HasPrefix(data, []byte("\xce\xce\xce\xce")):
		err = errors.New("the JCEKS format is not supported; " + convertStore)
	case bytes.Contains(data, []byte(pemBegin)):
		err = c.readPEM(string(data))
	case !bytes.HasPrefix(data, []byte("\x30")): // an ASN.1 sequence
		err = errors.New("not a PEM, JKS or PKCS12 file")
	case c.addCertificate(data) != nil:
		err = c.readPKCS12(data)
	}
	if err == nil && len(c.certs) == 0 {
		return errors.New("the file contains no certificate")
	}
	return err
}

func (c *storeContents) addCertificate(der []byte) error {
	cert, err := x509.ParseCertificate(der)
	if err == nil {
		c.certs = append(c.certs, cert)
	}
	return err
}

func (c *storeContents) addKey(der []byte) error {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		c.keys = append(c.keys, key)
	} else if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		c.keys = append(c.keys, key)
	} else if key, err := x509.ParseECPrivateKey(der); err == nil {
		c.keys = append(c.keys, key)
	} else {
		return errors.New("the private key is not an RSA, EC or Ed25519 key")
	}
	return nil
}

const pemBegin = "-----BEGIN "

// encoding/pem needs real line breaks, but PEM text in settings and environment variables may have
// spaces or a literal \n instead.
var (
	pemBlock = lazyregexp.New(`(?s)` + pemBegin + `([A-Z0-9 ]+)-----(.*?)-----END [A-Z0-9 ]+-----`)
	pemSpace = strings.NewReplacer(`\n`, "", `\r`, "", `\`, "", " ", "", "\t", "")
)

func (c *storeContents) readPEM(text string) error {
	blocks := pemBlock().FindAllStringSubmatch(text, -1)
	if len(blocks) != strings.Count(text, pemBegin) {
		return errors.New("a PEM block has no END line")
	}
	var encrypted []byte
	for i, block := range blocks {
		kind, body := block[1], block[2]
		der, err := base64.StdEncoding.DecodeString(pemSpace.Replace(body))
		switch isKey := strings.HasSuffix(kind, "PRIVATE KEY"); {
		case isKey && !c.wantKeys:
			continue
		case strings.Contains(body, "DEK-Info:"):
			return errors.New("the key uses OpenSSL's legacy encryption; " + convertKey)
		case err != nil:
		case kind == "CERTIFICATE":
			err = c.addCertificate(der)
		case kind == "ENCRYPTED PRIVATE KEY":
			encrypted = der
		case isKey:
			err = c.addKey(der)
		}
		if err != nil {
			return fmt.Errorf("PEM block %d (%s): %w", i+1, kind, err)
		}
	}
	if encrypted != nil && len(c.certs) > 0 {
		return c.addEncryptedKey(encrypted)
	}
	return nil
}

// withJKSPassword calls open with the encodings of a password until one works. keystore-go widens
// each byte to a UTF-16 unit, so a file from Java needs Latin-1, and one from a Go program UTF-8.
func withJKSPassword[T any](password string, open func(password string) (T, error)) (T, error) {
	result, err := open(password)
	if !IsWrongPassword(err) {
		return result, err
	}
	latin1, err := charmap.ISO8859_1.NewEncoder().String(password)
	if err != nil {
		return result, errors.New("a JKS password with characters outside Latin-1 is not supported; " +
			convertStore + ", and choose an ASCII password")
	}
	return open(latin1)
}

// loadJKS decodes a JKS file. Like Java, it skips the integrity check if there is no password.
func loadJKS(data []byte, password string) (keystore.KeyStore, error) {
	store := keystore.New(keystore.WithOrderedAliases(), keystore.WithCaseExactAliases())
	r := bytes.NewReader(data)
	switch err := store.Load(r, []byte(password)); {
	case err == nil:
		return store, nil
	case err.Error() != "got invalid digest": // the library has no error value for it
		return store, fmt.Errorf("corrupt JKS file: %w", err)
	case password != "":
		return store, errStorePassword
	}
	// The library cannot skip the check, so give it the digest that an empty password would produce.
	// JKS hashes the password, a fixed salt and the entries.
	entries := data[:len(data)-r.Len()-sha1.Size]
	digest := sha1.Sum(slices.Concat([]byte("Mighty Aphrodite"), entries))
	return store, store.Load(bytes.NewReader(slices.Concat(entries, digest[:])), nil)
}

func (c *storeContents) readJKS(data []byte) error {
	store, err := withJKSPassword(c.password, func(password string) (keystore.KeyStore, error) {
		return loadJKS(data, password)
	})
	if err != nil {
		return err
	}
	for _, alias := range store.Aliases() {
		chain, _ := store.GetPrivateKeyEntryCertificateChain(alias) // fails for entries of the other kind
		if entry, err := store.GetTrustedCertificateEntry(alias); err == nil {
			chain = append(chain, entry.Certificate)
		}
		if !c.wantKeys {
			chain = chain[:min(1, len(chain))] // Java trusts the certificate of a key, but not its issuers
		}
		for _, cert := range chain {
			if err := c.addCertificate(cert.Content); err != nil {
				return fmt.Errorf("entry %q: %w", alias, err)
			}
		}
		if !c.wantKeys || !store.IsPrivateKeyEntry(alias) {
			continue
		}
		key, err := withJKSPassword(c.keyPassword, func(password string) ([]byte, error) {
			entry, err := store.GetPrivateKeyEntry(alias, []byte(password))
			if err != nil {
				return nil, errKeyPassword
			}
			return entry.PrivateKey, nil
		})
		if err != nil {
			return err
		}
		if err := c.addKey(key); err != nil {
			return err
		}
	}
	return nil
}
