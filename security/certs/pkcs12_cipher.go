package certs

import (
	"bytes"
	"crypto/aes"
	"crypto/des"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/binary"
	"hash"
	"math/bits"
	"slices"
	"unicode/utf16"

	"software.sslmate.com/src/go-pkcs12"
)

// These are the ciphers that go-pkcs12 supports but does not export. They serve only to read the
// trust marks of certificates, and never see a key.

// blockDecrypter decrypts one block.
type blockDecrypter func(dst, src []byte)

// decrypt returns the content of an encrypted item, with its padding.
func decrypt(algorithm pkix.AlgorithmIdentifier, data []byte, password string, bmpPassword []byte) ([]byte, error) {
	var block blockDecrypter
	var iv []byte
	var err error
	if algorithm.Algorithm.String() == "1.2.840.113549.1.5.13" {
		block, iv, err = pbes2Cipher(algorithm.Parameters.FullBytes, password)
	} else {
		block, iv, err = legacyCipher(algorithm, bmpPassword)
	}
	if err != nil {
		return nil, err
	}
	plain, size := make([]byte, len(data)), len(iv)
	for i := 0; i+size <= len(data); i += size { // CBC
		block(plain[i:i+size], data[i:i+size])
		subtle.XORBytes(plain[i:], plain[i:i+size], iv)
		iv = data[i : i+size]
	}
	return plain, nil
}

// pbes2Cipher sets up AES with PBKDF2 (RFC 8018).
func pbes2Cipher(parameters []byte, password string) (_ blockDecrypter, iv []byte, _ error) {
	var p struct {
		KDF struct {
			Kind       asn1.ObjectIdentifier
			Parameters struct {
				Salt       []byte
				Iterations int
				KeyLength  int                      `asn1:"optional"`
				PRF        pkix.AlgorithmIdentifier `asn1:"optional"`
			}
		}
		Cipher struct {
			Kind asn1.ObjectIdentifier
			IV   []byte
		}
	}
	if _, err := asn1.Unmarshal(parameters, &p); err != nil {
		return nil, nil, err
	}
	kdf := p.KDF.Parameters
	prf := map[string]func() hash.Hash{
		"": sha1.New, "1.2.840.113549.2.7": sha1.New, "1.2.840.113549.2.9": sha256.New, "1.2.840.113549.2.11": sha512.New,
	}[kdf.PRF.Algorithm.String()]
	size := map[string]int{
		"2.16.840.1.101.3.4.1.2": 16, "2.16.840.1.101.3.4.1.22": 24, "2.16.840.1.101.3.4.1.42": 32,
	}[p.Cipher.Kind.String()]
	if prf == nil || size == 0 || len(p.Cipher.IV) != aes.BlockSize {
		return nil, nil, pkcs12.NotImplementedError("this variant of PBES2 is not supported")
	}
	key, err := pbkdf2.Key(prf, password, kdf.Salt, kdf.Iterations, size)
	if err != nil {
		return nil, nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, nil, err
	}
	return block.Decrypt, p.Cipher.IV, nil
}

// legacyCipher sets up a cipher of RFC 7292 appendix C. Java 8 and OpenSSL 1.1 use RC2 by default.
func legacyCipher(algorithm pkix.AlgorithmIdentifier, bmpPassword []byte) (_ blockDecrypter, iv []byte, _ error) {
	var p struct {
		Salt       []byte
		Iterations int
	}
	if _, err := asn1.Unmarshal(algorithm.Parameters.FullBytes, &p); err != nil {
		return nil, nil, err
	}
	derive := func(purpose byte, size int) []byte {
		return deriveKey(sha1.New, purpose, bmpPassword, p.Salt, p.Iterations, size)
	}
	iv = derive(forIV, 8)
	switch algorithm.Algorithm.String() {
	case "1.2.840.113549.1.12.1.3":
		block, err := des.NewTripleDESCipher(derive(forKey, 24))
		if err != nil {
			return nil, nil, err
		}
		return block.Decrypt, iv, nil
	case "1.2.840.113549.1.12.1.5":
		return rc2Decrypter(derive(forKey, 16)), iv, nil
	case "1.2.840.113549.1.12.1.6":
		return rc2Decrypter(derive(forKey, 5)), iv, nil
	}
	return nil, nil, pkcs12.NotImplementedError("the cipher " + algorithm.Algorithm.String() + " is not supported")
}

// The purposes of deriveKey.
const (
	forKey = 1
	forIV  = 2
	forMAC = 3
)

// bmpString encodes a password for deriveKey.
func bmpString(password string) (encoded []byte) {
	for _, unit := range utf16.Encode([]rune(password + "\x00")) {
		encoded = binary.BigEndian.AppendUint16(encoded, unit)
	}
	return encoded
}

// deriveKey implements RFC 7292 appendix B.2.
func deriveKey(newHash func() hash.Hash, purpose byte, bmpPassword, salt []byte, iterations, size int) (key []byte) {
	h := newHash()
	block := h.BlockSize()
	fill := func(b []byte) []byte { return bytes.Repeat(b, block)[:(len(b)+block-1)/block*block] }
	input := slices.Concat(fill(salt), fill(bmpPassword))
	for len(key) < size {
		sum := slices.Concat(fill([]byte{purpose}), input)
		for range max(iterations, 1) {
			h.Reset()
			h.Write(sum)
			sum = h.Sum(sum[:0])
		}
		key = append(key, sum...)
		for part := range slices.Chunk(input, block) { // part += fill(sum) + 1
			carry := 1
			for i := block - 1; i >= 0; i-- {
				carry += int(part[i]) + int(sum[i%len(sum)])
				part[i], carry = byte(carry), carry>>8
			}
		}
	}
	return key[:size]
}

// rc2Decrypter implements RFC 2268, with an effective key length equal to that of the key.
func rc2Decrypter(key []byte) blockDecrypter {
	var l [128]byte
	n := copy(l[:], key)
	for i := n; i < len(l); i++ {
		l[i] = rc2Table[l[i-1]+l[i-n]]
	}
	l[len(l)-n] = rc2Table[l[len(l)-n]]
	for i := len(l) - n - 1; i >= 0; i-- {
		l[i] = rc2Table[l[i+1]^l[i+n]]
	}
	word := func(b []byte, i int) uint16 { return binary.LittleEndian.Uint16(b[2*i:]) }
	return func(dst, src []byte) {
		r := [4]uint16{word(src, 0), word(src, 1), word(src, 2), word(src, 3)}
		for round := 15; round >= 0; round-- {
			for i, shift := range slices.Backward([]int{1, 2, 3, 5}) {
				a, b, c := r[(i+3)%4], r[(i+2)%4], r[(i+1)%4]
				r[i] = bits.RotateLeft16(r[i], -shift) - word(l[:], 4*round+i) - a&b - ^a&c
			}
			for i := 3; i >= 0 && (round == 11 || round == 5); i-- {
				r[i] -= word(l[:], int(r[(i+3)%4]&63))
			}
		}
		for i, w := range r {
			binary.LittleEndian.PutUint16(dst[2*i:], w)
		}
	}
}

// rc2Table is PITABLE in RFC 2268.
const rc2Table = "" +
	"\xd9\x78\xf9\xc4\x19\xdd\xb5\xed\x28\xe9\xfd\x79\x4a\xa0\xd8\x9d" +
	"\xc6\x7e\x37\x83\x2b\x76\x53\x8e\x62\x4c\x64\x88\x44\x8b\xfb\xa2" +
	"\x17\x9a\x59\xf5\x87\xb3\x4f\x13\x61\x45\x6d\x8d\x09\x81\x7d\x32" +
	"\xbd\x8f\x40\xeb\x86\xb7\x7b\x0b\xf0\x95\x21\x22\x5c\x6b\x4e\x82" +
	"\x54\xd6\x65\x93\xce\x60\xb2\x1c\x73\x56\xc0\x14\xa7\x8c\xf1\xdc" +
	"\x12\x75\xca\x1f\x3b\xbe\xe4\xd1\x42\x3d\xd4\x30\xa3\x3c\xb6\x26" +
	"\x6f\xbf\x0e\xda\x46\x69\x07\x57\x27\xf2\x1d\x9b\xbc\x94\x43\x03" +
	"\xf8\x11\xc7\xf6\x90\xef\x3e\xe7\x06\xc3\xd5\x2f\xc8\x66\x1e\xd7" +
	"\x08\xe8\xea\xde\x80\x52\xee\xf7\x84\xaa\x72\xac\x35\x4d\x6a\x2a" +
	"\x96\x1a\xd2\x71\x5a\x15\x49\x74\x4b\x9f\xd0\x5e\x04\x18\xa4\xec" +
	"\xc2\xe0\x41\x6e\x0f\x51\xcb\xcc\x24\x91\xaf\x50\xa1\xf4\x70\x39" +
	"\x99\x7c\x3a\x85\x23\xb8\xb4\x7a\xfc\x02\x36\x5b\x25\x55\x97\x31" +
	"\x2d\x5d\xfa\x98\xe3\x8a\x92\xae\x05\xdf\x29\x10\x67\x6c\xba\xc9" +
	"\xd3\x00\xe6\xcf\xe1\x9e\xa8\x2c\x63\x16\x01\x3f\x58\xe2\x89\xa9" +
	"\x0d\x38\x34\x1b\xab\x33\xff\xb0\xbb\x48\x0c\x5f\xb9\xb1\xcd\x2e" +
	"\xc5\xf3\xdb\x47\xe5\xa5\x9c\x77\x0a\xa6\x20\x68\xfe\x7f\xc1\xad"
