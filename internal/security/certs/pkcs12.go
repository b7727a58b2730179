package certs

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf16"

	"software.sslmate.com/src/go-pkcs12"
)

// go-pkcs12 implements all password-based ciphers, but only applies them to Java's trust stores and to files with a key
// and a certificate. Other input is therefore repackaged in memory as such a file (RFC 7292).

var (
	oidData            = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 7, 1}
	oidX509            = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 22, 1}
	oidKeyBag          = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 12, 10, 1, 1}
	oidEncryptedKeyBag = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 12, 10, 1, 2}
	oidCertBag         = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 12, 10, 1, 3}
	oidSHA256          = asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 2, 1}
)

func (c *storeContents) readPKCS12(data []byte) error {
	err := c.decodePKCS12(data)
	if err == nil && !c.wantKeys && len(c.keys) > 0 && len(c.certs) > 1 {
		c.dropUntrusted(data)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, pkcs12.ErrIncorrectPassword), strings.Contains(err.Error(), pkcs12.ErrDecryption.Error()):
		return errStorePassword
	case strings.Contains(err.Error(), "indefinite length"):
		return errors.New("the PKCS12 file uses the BER encoding, which is not supported; " + convertStore)
	case isUnsupported(err):
		return fmt.Errorf("%w; %s", err, convertStore)
	}
	return fmt.Errorf("not a readable PKCS12 file: %w", err)
}

// isUnsupported reports whether go-pkcs12 does not implement an algorithm. For a key, the library
// returns only the text of that error.
func isUnsupported(err error) bool {
	return errors.As(err, new(pkcs12.NotImplementedError)) || strings.HasSuffix(err.Error(), " is not supported")
}

func (c *storeContents) decodePKCS12(data []byte) error {
	key, leaf, others, err := pkcs12.DecodeChain(data, c.password)
	switch {
	case err == nil:
		c.keys = append(c.keys, key)
	case err.Error() == "pkcs12: no MAC in data": // Java then uses the password only to decrypt
		items, err := itemsOf(data)
		if err != nil {
			return err
		}
		return c.decodePKCS12(buildPKCS12(c.password, items))
	case err.Error() == "pkcs12: private key missing": // a trust store; its MAC has been verified
		leaf, others, err = decodeWithoutKey(data, c.password)
	case err.Error() == "pkcs12: expected exactly one key bag":
		return c.readSeveralKeys(data)
	}
	c.certs = append([]*x509.Certificate{leaf}, others...)
	return err
}

func (c *storeContents) readSeveralKeys(data []byte) error {
	//lint:ignore SA1019 It is deprecated for mislabelling keys, and addKey ignores the label.
	blocks, err := pkcs12.ToPEM(data, c.password)
	if err != nil {
		return fmt.Errorf("the file contains several keys and cannot be decoded: %w; remove all but one key", err)
	}
	for _, block := range blocks {
		if block.Type == "CERTIFICATE" {
			err = errors.Join(err, c.addCertificate(block.Bytes))
		} else {
			err = errors.Join(err, c.addKey(block.Bytes))
		}
	}
	return err
}

// itemsOf returns the encoded items of a PKCS12 file. Each holds bags, possibly encrypted.
func itemsOf(data []byte) ([]byte, error) {
	var file struct {
		Version int
		Safe    struct {
			Type    asn1.ObjectIdentifier
			Content []byte `asn1:"explicit,tag:0"`
		}
	}
	if _, err := asn1.Unmarshal(data, &file); err != nil {
		return nil, err
	}
	var items asn1.RawValue
	_, err := asn1.Unmarshal(file.Safe.Content, &items)
	return items.Bytes, err
}

// decodeWithoutKey reads a store of certificates, marked as trusted (keytool) or not (openssl), by adding a placeholder key.
func decodeWithoutKey(data []byte, password string) (*x509.Certificate, []*x509.Certificate, error) {
	items, err := itemsOf(data)
	if err != nil {
		return nil, nil, err
	}
	key, err := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		return nil, nil, err
	}
	_, first, others, err := pkcs12.DecodeChain(buildPKCS12(password, items, item(encodeTypedValue(oidKeyBag, key))),
		password)
	return first, others, err
}

// addEncryptedKey decrypts a PKCS #8 key. At least one certificate must have been added.
func (c *storeContents) addEncryptedKey(der []byte) error {
	certificate := encodeTypedValue(oidCertBag, encodeTypedValue(oidX509, encode(c.certs[0].Raw)))
	file := buildPKCS12(c.keyPassword, item(encodeTypedValue(oidEncryptedKeyBag, der), certificate))
	key, _, _, err := pkcs12.DecodeChain(file, c.keyPassword)
	if err != nil && isUnsupported(err) {
		return errors.New("the key is encrypted with an unsupported cipher; " + convertKey)
	} else if err != nil {
		return fmt.Errorf("%w: %w", errKeyPassword, err)
	}
	c.keys = append(c.keys, key)
	return nil
}

// item encodes an unencrypted item of a PKCS12 file.
func item(bags ...[]byte) []byte { return encodeTypedValue(oidData, encode(sequence(bags...))) }

// buildPKCS12 builds a PKCS12 file from encoded items.
func buildPKCS12(password string, items ...[]byte) []byte {
	safe := sequence(items...)

	// The MAC key by RFC 7292 appendix B, with one iteration and a salt of one block.
	const block = sha256.BlockSize
	var secret []byte
	for _, unit := range utf16.Encode([]rune(password + "\x00")) {
		secret = binary.BigEndian.AppendUint16(secret, unit)
	}
	secret = bytes.Repeat(secret, block)[:(len(secret)+block-1)/block*block]
	salt := make([]byte, block)
	key := sha256.Sum256(slices.Concat(bytes.Repeat([]byte{3}, block), salt, secret))
	mac := hmac.New(sha256.New, key[:])
	mac.Write(safe)

	digest := sequence(sequence(encode(oidSHA256)), encode(mac.Sum(nil)))
	return sequence(encode(3), encodeTypedValue(oidData, encode(safe)), sequence(digest, encode(salt), encode(1)))
}

// encodeTypedValue encodes SEQUENCE { kind, [0] value }.
func encodeTypedValue(kind asn1.ObjectIdentifier, value []byte) []byte {
	return sequence(encode(kind), encode(asn1.RawValue{Class: asn1.ClassContextSpecific, IsCompound: true, Bytes: value}))
}

func sequence(parts ...[]byte) []byte {
	return encode(asn1.RawValue{Tag: asn1.TagSequence, IsCompound: true, Bytes: slices.Concat(parts...)})
}

func encode[T int | []byte | asn1.ObjectIdentifier | asn1.RawValue](value T) []byte {
	der, _ := asn1.Marshal(value) // cannot fail for these types and the identifiers above
	return der
}
