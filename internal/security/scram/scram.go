// Package scram derives the credentials that a server stores for SCRAM (RFC 5802). Like Kafka, it uses passwords as they
// are, without SASLprep.
package scram

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
)

// Mechanism selects the hash function, with Kafka's numbers.
type Mechanism int8

// The mechanisms.
const (
	SHA256 Mechanism = 1
	SHA512 Mechanism = 2
)

// Mechanisms lists all mechanisms.
var Mechanisms = []Mechanism{SHA256, SHA512}

// Kafka's bounds for the iteration count.
const (
	MinIterations = 4096
	MaxIterations = 16384
)

const (
	saltBytes    = 24
	maxSaltBytes = 1024
)

// Errors for a credential that cannot be stored.
var (
	ErrUnknownMechanism       = errors.New("unknown SCRAM mechanism")
	ErrUnacceptableCredential = errors.New("unacceptable credential")
)

// ParseMechanism finds a mechanism by its SASL name.
func ParseMechanism(name string) (Mechanism, bool) {
	for _, m := range Mechanisms {
		if m.String() == name {
			return m, true
		}
	}
	return 0, false
}

// Valid reports whether m is one of Mechanisms.
func (m Mechanism) Valid() bool { return m == SHA256 || m == SHA512 }

func (m Mechanism) String() string {
	switch m {
	case SHA256:
		return "SCRAM-SHA-256"
	case SHA512:
		return "SCRAM-SHA-512"
	}
	return fmt.Sprintf("mechanism %d", int8(m))
}

// Hash returns a new instance of the mechanism's hash function.
func (m Mechanism) Hash() hash.Hash {
	if m == SHA256 {
		return sha256.New()
	}
	return sha512.New()
}

// Sum hashes b.
func (m Mechanism) Sum(b []byte) []byte {
	h := m.Hash()
	h.Write(b)
	return h.Sum(nil)
}

// HMAC signs message with key.
func (m Mechanism) HMAC(key, message []byte) []byte {
	h := hmac.New(m.Hash, key)
	h.Write(message)
	return h.Sum(nil)
}

// Credential verifies a password without containing it. Its slices are shared: do not modify.
type Credential struct {
	Mechanism  Mechanism `json:"mechanism"`
	Iterations int32     `json:"iterations"`
	Salt       []byte    `json:"salt"`
	StoredKey  []byte    `json:"stored_key"`
	ServerKey  []byte    `json:"server_key"`
}

// NewCredential derives a credential with a salt drawn from random.
func NewCredential(m Mechanism, password string, iterations int32, random io.Reader) (Credential, error) {
	salt := make([]byte, saltBytes)
	if _, err := io.ReadFull(random, salt); err != nil {
		return Credential{}, err
	}
	return DeriveCredential(m, password, salt, iterations)
}

// DeriveCredential computes the credential of a password. It takes milliseconds, by design.
func DeriveCredential(m Mechanism, password string, salt []byte, iterations int32) (Credential, error) {
	if err := m.checkParameters(salt, iterations); err != nil {
		return Credential{}, err
	}
	salted, err := pbkdf2.Key(m.Hash, password, salt, int(iterations), m.Hash().Size())
	if err != nil {
		return Credential{}, err
	}
	return FromSaltedPassword(m, salted, salt, iterations)
}

// FromSaltedPassword computes a credential from the salted password that an admin client sends.
func FromSaltedPassword(m Mechanism, salted, salt []byte, iterations int32) (Credential, error) {
	if err := m.checkParameters(salt, iterations); err != nil {
		return Credential{}, err
	}
	if len(salted) == 0 {
		return Credential{}, fmt.Errorf("%w: the salted password is empty", ErrUnacceptableCredential)
	}
	return Credential{
		Mechanism: m, Iterations: iterations, Salt: slices.Clone(salt),
		StoredKey: m.Sum(m.HMAC(salted, []byte("Client Key"))), ServerKey: m.HMAC(salted, []byte("Server Key")),
	}, nil
}

func (m Mechanism) checkParameters(salt []byte, iterations int32) error {
	switch {
	case !m.Valid():
		return ErrUnknownMechanism
	case iterations < MinIterations || iterations > MaxIterations:
		return fmt.Errorf("%w: %d iterations, expected %d to %d", ErrUnacceptableCredential, iterations, MinIterations, MaxIterations)
	case len(salt) > maxSaltBytes:
		return fmt.Errorf("%w: the salt has %d bytes, expected at most %d", ErrUnacceptableCredential, len(salt), maxSaltBytes)
	}
	return nil
}

// Check validates a credential that was read from a file.
func (c Credential) Check() error {
	if err := c.Mechanism.checkParameters(c.Salt, c.Iterations); err != nil {
		return err
	}
	if n := c.Mechanism.Hash().Size(); len(c.StoredKey) != n || len(c.ServerKey) != n {
		return fmt.Errorf("%w: %s keys must be %d bytes long", ErrUnacceptableCredential, c.Mechanism, n)
	}
	return nil
}

// Matches reports whether the credential was derived from password. It compares in constant time.
func (c Credential) Matches(password string) bool {
	got, err := DeriveCredential(c.Mechanism, password, c.Salt, c.Iterations)
	return err == nil && hmac.Equal(got.StoredKey, c.StoredKey)
}

// TokenHMAC is the secret of a delegation token, given the brokers' delegation.token.secret.key.
func TokenHMAC(secret, id string) []byte { return SHA512.HMAC([]byte(secret), []byte(id)) }

// TokenPassword is the SCRAM password of a delegation token.
func TokenPassword(secret, id string) string {
	return base64.StdEncoding.EncodeToString(TokenHMAC(secret, id))
}
