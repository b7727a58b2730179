package clientauth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A mirror's settings go into the metadata log, and from there into snapshots and backups. Each
// secret is therefore sealed: it is encrypted with AES-256-GCM under a key that only the brokers'
// own settings hold.
//
// The associated data includes the setting's name and the other settings of the connection.
// Otherwise a user who may alter a mirror could have its password sent to another address, to a
// server with another CA, or unencrypted. This is a stored format: a sealed value is sealPrefix,
// then nonce, ciphertext and tag in base64. The cipher's key is derived from karst.mirror.key with
// HKDF-SHA256.

const (
	sealPrefix = "sealed:1:"
	// minKeyLength is the minimum length of karst.mirror.key. It rules out ordinary passwords,
	// which could be guessed offline from a backup.
	minKeyLength = 32
	makeKey      = "generate a key with `openssl rand -base64 32`, set it as karst.mirror.key on all brokers and restart them"
)

// EncryptSecrets returns the stored settings with the changes applied and their secrets encrypted.
// stored is nil for a new mirror, and an empty value removes a setting. It rejects settings from
// which no client can be built.
func EncryptSecrets(key string, stored, changes Settings) (Settings, error) {
	next := Settings{}
	maps.Copy(next, stored)
	maps.Copy(next, changes)
	maps.DeleteFunc(next, func(_, value string) bool { return value == "" })

	// Unchanged secrets are not decrypted, so that a change of filters works on a broker without
	// the key.
	kept := slices.DeleteFunc(next.secrets(), func(name string) bool { return changes[name] != "" })
	switch same := slices.Equal(stored.associatedData(""), next.associatedData("")); {
	case !same && len(kept) > 0:
		return nil, fmt.Errorf("the address or another connection setting has changed, so you must specify %s again",
			strings.Join(kept, " and "))
	case len(kept) > 0 && len(kept) == len(next.secrets()):
		return next, nil
	}
	plain := maps.Clone(next)
	for _, name := range kept {
		var err error
		if plain[name], err = stored.decryptSecret(key, name); err != nil {
			return nil, err
		}
	}
	if _, err := plain.Options(); err != nil {
		return nil, err
	}
	for _, name := range plain.secrets() {
		aead, err := newCipher(key, name)
		if err != nil {
			return nil, err
		}
		sealed := aead.Seal(nil, nil, []byte(plain[name]), plain.associatedData(name))
		next[name] = sealPrefix + base64.RawStdEncoding.EncodeToString(sealed)
	}
	return next, nil
}

// DecryptSecrets returns stored settings with their secrets decrypted. Without secrets it needs no
// key.
func DecryptSecrets(key string, stored Settings) (Settings, error) {
	plain := maps.Clone(stored)
	for _, name := range stored.secrets() {
		var err error
		if plain[name], err = stored.decryptSecret(key, name); err != nil {
			return nil, err
		}
	}
	return plain, nil
}

func (s Settings) decryptSecret(key, name string) (string, error) {
	if key == "" {
		return "", fmt.Errorf("%s is encrypted, but this broker has no karst.mirror.key; set the same key as on the "+
			"other brokers", name)
	}
	aead, err := newCipher(key, name)
	if err != nil {
		return "", err
	}
	text, ok := strings.CutPrefix(s[name], sealPrefix)
	sealed, err := base64.RawStdEncoding.DecodeString(text)
	if !ok || err != nil {
		return "", fmt.Errorf("%s is not a valid encrypted secret; set it again with `kctl mirror alter`", name)
	}
	secret, err := aead.Open(nil, nil, sealed, s.associatedData(name))
	if err != nil {
		return "", fmt.Errorf("%s cannot be decrypted with this broker's karst.mirror.key; set the same key on all "+
			"brokers, or set the secret again with `kctl mirror alter`", name)
	}
	return string(secret), nil
}

// associatedData returns the additional data that AES-GCM authenticates with a secret: the secret's
// name, and the connection's settings that are not secret.
func (s Settings) associatedData(secret string) []byte {
	b := fmt.Appendf(nil, "%d:%s", len(secret), secret)
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if IsConnectionSetting(name) && !IsSecret(name) {
			b = fmt.Appendf(b, "%d:%s%d:%s", len(name), name, len(s[name]), s[name])
		}
	}
	return b
}

func newCipher(key, secret string) (cipher.AEAD, error) {
	switch {
	case key == "":
		return nil, errors.New("cannot encrypt " + secret + ": the brokers have no encryption key; " + makeKey)
	case len(key) < minKeyLength:
		return nil, fmt.Errorf("karst.mirror.key is shorter than %d characters; %s", minKeyLength, makeKey)
	}
	derived, err := hkdf.Key(sha256.New, []byte(key), nil, "karst.mirror.key", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(derived)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
