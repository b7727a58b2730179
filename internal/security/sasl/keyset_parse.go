package sasl

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/go-jose/go-jose/v4"

	"github.com/karstlog/karst/internal/util/textfile"
)

// go-jose accepts only keys that follow the RFCs exactly. Issuers also publish other keys, which
// Kafka accepts: with padding, in the standard base64 alphabet, or with a thumbprint or a
// certificate that does not match. So go-jose gets a normalized copy of each key, with only the
// members that verification uses. It still validates that they form a key.

// skippedKey is a key that may be meant for signatures, but cannot verify any.
type skippedKey struct{ id, reason string }

// parseKeySet parses a JSON Web Key Set. It skips keys that cannot verify signatures, as RFC 7517
// asks.
func parseKeySet(text string) (keys []jose.JSONWebKey, skipped []skippedKey, err error) {
	var set struct{ Keys []any }
	if err := json.Unmarshal(textfile.ToUTF8([]byte(text)), &set); err != nil {
		return nil, nil, fmt.Errorf("not a JSON Web Key Set: %w", err)
	}
	for _, entry := range set.Keys {
		members, _ := entry.(map[string]any)
		if isForEncryption(members) {
			continue
		}
		if key, err := parseKey(members); err == nil {
			keys = append(keys, key)
		} else {
			skipped = append(skipped, skippedKey{claims(members).text("kid"), err.Error()})
		}
	}
	switch {
	case len(keys) > 0:
		return keys, skipped, nil
	case len(skipped) > 0:
		return nil, nil, fmt.Errorf("no usable signing key: skipped key %.100q because %s",
			skipped[0].id, skipped[0].reason)
	}
	return nil, nil, errors.New(`the key set's "keys" array has no RSA, EC or Ed25519 signing key`)
}

func isForEncryption(members claims) bool {
	if use := members.text("use"); use != "" {
		return use == "enc"
	}
	algorithm := members.text("alg")
	return algorithm == "RSA1_5" || strings.HasPrefix(algorithm, "RSA-OAEP") || strings.HasPrefix(algorithm, "ECDH-")
}

// publicMembers names the base64 members of a public key, by key type.
var publicMembers = map[string][]string{"RSA": {"n", "e"}, "EC": {"x", "y"}, "OKP": {"x"}}

// coordinateBytes is the length that go-jose wants for a coordinate, by curve.
var coordinateBytes = map[string]int{"P-256": 32, "P-384": 48, "P-521": 66}

func parseKey(members claims) (key jose.JSONWebKey, err error) {
	kind, curve := members.text("kty"), members.text("crv")
	if publicMembers[kind] == nil {
		return key, fmt.Errorf("its type %.20q is not RSA, EC or OKP", kind)
	}
	plain := map[string]string{"kty": kind, "crv": curve, "kid": members.text("kid")}
	for _, name := range publicMembers[kind] {
		value, err := decodeAnyBase64(members.text(name))
		if err != nil || len(value) == 0 {
			return key, fmt.Errorf("its %s field is missing or not valid base64", name)
		}
		if kind != "OKP" { // a number, to which Java adds a sign byte, and from which it drops leading zeros
			value = bytes.TrimLeft(value, "\x00")
			value = append(make([]byte, max(0, coordinateBytes[curve]-len(value))), value...)
		}
		plain[name] = base64.RawURLEncoding.EncodeToString(value)
	}
	text, _ := json.Marshal(plain) // strings always encode
	if err = key.UnmarshalJSON(text); err == nil && !key.Valid() {
		err = errors.New("it is not a valid public key")
	}
	return key, err
}

var toURLAlphabet = strings.NewReplacer("+", "-", "/", "_", "=", "", " ", "", "\t", "")

// decodeAnyBase64 reads both alphabets, with or without padding and line breaks.
func decodeAnyBase64(text string) ([]byte, error) {
	return base64.RawURLEncoding.DecodeString(toURLAlphabet.Replace(text))
}
