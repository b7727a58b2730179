package objstore

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
)

// An encrypted object is a sequence of chunks. Each has 64 KiB of content, except the last. A chunk
// carries everything that is needed to decrypt it, so reading a range takes one request:
//
//	| version 1 | last 1 | key id 4 | random 8 | AES-256-GCM of the content | tag 16 |
//
// The AES key is derived from the user's key and the object's name, so one object cannot be
// substituted for another. The nonce consists of the random number and the chunk's position, so
// chunks cannot be reordered. Each upload attempt draws a new random number, so no nonce repeats
// even if one name were written with two contents. The first two bytes, which include the flag for
// the last chunk, are authenticated, so an object cannot be truncated unnoticed.
//
// An encrypted NAME.piece is stored as NAME.sealed.piece, so the size of the plain content can be
// computed from a listing. A name without an extension, such as that of the owner object, is never
// encrypted: an object that is overwritten must always be stored under the same name.
const (
	encryptionVersion   = 1
	chunkBytes          = 64 << 10
	headerBytes         = 14
	chunkOverhead       = headerBytes + 16
	encryptedChunkBytes = chunkBytes + chunkOverhead
	encryptedInfix      = ".sealed"
)

// EncryptionKeys are the user's encryption keys. New objects are encrypted with the first key, and
// any of them can decrypt.
type EncryptionKeys []EncryptionKey

// EncryptionKey is a secret of 32 bytes. It prints as its id.
type EncryptionKey struct {
	secret [32]byte
	id     [4]byte
}

// String returns the key's id, which encrypted objects carry. The id reveals nothing about the
// secret.
func (k EncryptionKey) String() string { return hex.EncodeToString(k.id[:]) }

// ParseEncryptionKeys reads keys in base64 or hex, one on each line or separated by commas. A #
// begins a comment. Errors never quote the text, which is secret.
func ParseEncryptionKeys(text string) (keys EncryptionKeys, err error) {
	for _, line := range strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		line, _, _ = strings.Cut(line, "#")
		for word := range strings.FieldsSeq(strings.ReplaceAll(line, ",", " ")) {
			secret, err := hex.DecodeString(word)
			if err != nil {
				word = strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimSuffix(word, "="))
				secret, err = base64.RawStdEncoding.DecodeString(word)
			}
			if err != nil || len(secret) != len(EncryptionKey{}.secret) {
				return nil, fmt.Errorf("key number %d is not 32 bytes in base64 or hex", len(keys)+1)
			}
			k := EncryptionKey{secret: [32]byte(secret)}
			k.id = [4]byte(k.derive("id"))
			keys = append(keys, k)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("no encryption key found")
	}
	return keys, nil
}

func (k EncryptionKey) derive(purpose string) []byte {
	mac := hmac.New(sha256.New, k.secret[:])
	_, _ = mac.Write([]byte("karst store " + purpose))
	return mac.Sum(nil)
}

func (k EncryptionKey) cipherOf(name string) cipher.AEAD {
	block, _ := aes.NewCipher(k.derive("object " + name)) // 32 bytes are a valid key
	aead, _ := cipher.NewGCM(block)                       // AES has GCM's block size
	return aead
}

func nonce(header []byte, position int64) []byte {
	return binary.BigEndian.AppendUint32(bytes.Clone(header[6:headerBytes]), uint32(position))
}

func isEncryptable(name string) bool { return path.Ext(name) != "" }

func encryptedName(name string) string {
	ext := path.Ext(name)
	return strings.TrimSuffix(name, ext) + encryptedInfix + ext
}

func storedName(name string, encrypted bool) string {
	if encrypted {
		return encryptedName(name)
	}
	return name
}

func plainName(stored string) (name string, encrypted bool) {
	ext := path.Ext(stored)
	stem, encrypted := strings.CutSuffix(strings.TrimSuffix(stored, ext), encryptedInfix)
	return stem + ext, encrypted
}

func chunksOf(size, each int64) int64 { return max(1, (size+each-1)/each) }

func plainSize(encrypted int64) int64 {
	return max(0, encrypted-chunksOf(encrypted, encryptedChunkBytes)*chunkOverhead)
}

// encryptedRange returns the byte range of the encrypted chunks that hold a given range of the
// plain content.
func encryptedRange(offset, length int64) (from, n int64) {
	from = offset / chunkBytes * encryptedChunkBytes
	return from, chunksOf(offset+length, chunkBytes)*encryptedChunkBytes - from
}

func (keys EncryptionKeys) encrypt(name string, b Body) Body {
	header := [headerBytes]byte{encryptionVersion}
	copy(header[2:], keys[0].id[:])
	_, _ = rand.Read(header[6:]) // never fails
	aead := keys[0].cipherOf(name)
	return Body{Size: b.Size + chunksOf(b.Size, chunkBytes)*chunkOverhead, Open: func() io.Reader {
		buffer := make([]byte, min(b.Size, chunkBytes)+chunkOverhead)
		return &encryptingReader{r: b.Open(), left: b.Size, aead: aead, header: header, buffer: buffer}
	}}
}

// encryptingReader encrypts what it reads.
type encryptingReader struct {
	r              io.Reader
	left, position int64 // the plain bytes still to read, and the index of the next chunk
	aead           cipher.AEAD
	header         [headerBytes]byte
	buffer, ready  []byte
}

func (s *encryptingReader) Read(p []byte) (int, error) {
	if len(s.ready) == 0 {
		if s.header[1] == 1 {
			return 0, io.EOF
		}
		content := s.buffer[headerBytes:][:min(s.left, chunkBytes)]
		if _, err := io.ReadFull(s.r, content); err != nil {
			return 0, err
		}
		if s.left -= int64(len(content)); s.left == 0 {
			s.header[1] = 1
		}
		copy(s.buffer, s.header[:])
		s.ready = s.aead.Seal(s.buffer[:headerBytes], nonce(s.header[:], s.position), content, s.header[:2])
		s.position++
	}
	n := copy(p, s.ready)
	s.ready = s.ready[n:]
	return n, nil
}

// contentRange is a range of an object's decrypted content.
type contentRange struct {
	offset int64
	p      []byte
	toEnd  bool // the range must reach the end of the object
}

// decrypt decrypts chunks from r into want.p. r has size bytes, and begins with the chunk that
// holds the first wanted byte.
func (keys EncryptionKeys) decrypt(name string, r io.Reader, size int64, want contentRange) error {
	if len(keys) == 0 {
		return ErrNoEncryptionKey
	}
	buffer, end := make([]byte, min(size, encryptedChunkBytes)), want.offset+int64(len(want.p))
	p, skip := want.p, int(want.offset%chunkBytes)
	var aead cipher.AEAD
	var first [headerBytes]byte
	for position := want.offset / chunkBytes; ; position, skip = position+1, 0 {
		chunk := buffer[:min(size, encryptedChunkBytes)]
		size -= int64(len(chunk))
		if len(chunk) < chunkOverhead+skip {
			return errShort(end)
		}
		if _, err := io.ReadFull(r, chunk); err != nil {
			return err
		}
		if aead == nil {
			key, err := keys.keyForChunk(name, chunk, position)
			if err != nil {
				return err
			}
			aead, first = key.cipherOf(name), [headerBytes]byte(chunk)
		}
		encrypted := chunk[headerBytes:]
		content, err := aead.Open(encrypted[:0], nonce(chunk, position), encrypted, chunk[:2])
		if err != nil || !bytes.Equal(chunk[2:headerBytes], first[2:]) {
			return errAltered(position)
		}
		p = p[copy(p, content[skip:]):]
		last := chunk[1] == 1
		switch {
		case want.toEnd && last != (size == 0):
			return fmt.Errorf("%w: wrong length: the size differs from when the object was written", ErrCorrupt)
		case len(p) == 0 && (last || !want.toEnd):
			return nil
		}
	}
}

func errAltered(position int64) error {
	return fmt.Errorf("%w: cannot decrypt the data starting at byte %d; the object was modified, truncated or copied "+
		"from another name", ErrCorrupt, position*encryptedChunkBytes)
}

// keyForChunk returns the key whose id a chunk carries. If the id is unknown but one of the keys
// decrypts the chunk anyway, the error reports a corrupt object rather than a missing key.
func (keys EncryptionKeys) keyForChunk(name string, chunk []byte, position int64) (EncryptionKey, error) {
	id := [4]byte(chunk[2:])
	if i := slices.IndexFunc(keys, func(k EncryptionKey) bool { return k.id == id }); i >= 0 {
		return keys[i], nil
	}
	opens := func(k EncryptionKey) bool {
		_, err := k.cipherOf(name).Open(nil, nonce(chunk, position), chunk[headerBytes:], chunk[:2])
		return err == nil
	}
	if chunk[0] != encryptionVersion || slices.ContainsFunc(keys, opens) {
		return EncryptionKey{}, errAltered(position)
	}
	return EncryptionKey{}, fmt.Errorf("%w: the object requires key ID %x, but the configured key IDs are %v", ErrWrongEncryptionKey, id, keys)
}

// EncryptionKeyIDs returns the ids of the client's keys, in their order.
func (c *Client) EncryptionKeyIDs() (ids []string) {
	for _, k := range c.o.Keys {
		ids = append(ids, k.String())
	}
	return ids
}

// KeyOf implements Store.
func (c *Client) KeyOf(ctx context.Context, name string) (id string, err error) {
	err = c.do(ctx, OpGet, name, func(a *attempt) error {
		r, size, err := a.open(c.backend, encryptedName(name), 0, headerBytes)
		if err != nil {
			return err
		}
		defer r.close()
		if size < headerBytes {
			return errShort(headerBytes)
		}
		var header [headerBytes]byte
		if _, err := io.ReadFull(r, header[:]); err != nil {
			return err
		}
		if header[0] != encryptionVersion {
			return errAltered(0)
		}
		id = hex.EncodeToString(header[2:6])
		return nil
	})
	return id, err
}
