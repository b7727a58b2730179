package objstore_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
)

var oldKey, newKey = strings.Repeat("01", 32), strings.Repeat("fb", 32)

func withKeys(t testing.TB, m *objstoretest.MemoryStore, text string) *objstore.Client {
	keys, err := objstore.ParseEncryptionKeys(text)
	must(t, err)
	return objstore.New(m.Backend(), objstore.Options{Keys: keys, Attempts: 1})
}

func TestEncryptedStoreSatisfiesContract(t *testing.T) {
	objstoretest.RunContractTests(t, withKeys(t, objstoretest.NewMemoryStore(), newKey), 600)
}

func TestKeysCanBeAddedAndRotated(t *testing.T) {
	m, ctx, secret := objstoretest.NewMemoryStore(), t.Context(), []byte("a password hash")
	old, both := withKeys(t, m, oldKey), withKeys(t, m, newKey+"\n"+oldKey)
	for name, s := range map[string]objstore.Store{"plain.point": m, "old.point": old, "new.point": both} {
		must(t, s.Put(ctx, name, objstore.BytesBody(secret)))
		if got, err := both.Get(ctx, name); !bytes.Equal(got, secret) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	if raw := m.RawObject("new.sealed.point"); raw == nil || bytes.Contains(raw, secret[:6]) {
		t.Errorf("the store holds %q", raw)
	}
	if _, err := old.Get(ctx, "new.point"); !errors.Is(err, objstore.ErrWrongEncryptionKey) {
		t.Errorf("with another key: %v", err)
	}
	if err := m.GetRange(ctx, "new.point", 1, make([]byte, 2)); !errors.Is(err, objstore.ErrNoEncryptionKey) {
		t.Errorf("without a key: %v", err)
	}
	must(t, m.Delete(ctx, "plain.point", "old.point", "new.point"))
	if left := m.ObjectNames(); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}

func TestAnyModificationOfEncryptedObjectIsDetected(t *testing.T) {
	const stored, n = "a.sealed.piece", objstore.EncryptedChunkBytes
	m, ctx, content := objstoretest.NewMemoryStore(), t.Context(), objstoretest.RandomBytes(1, 2*objstore.ChunkBytes+10)
	s := withKeys(t, m, newKey)
	must(t, errors.Join(s.Put(ctx, "a.piece", objstore.BytesBody(content)), s.Put(ctx, "b.piece", objstore.BytesBody(content))))
	earlier := m.RawObject(stored)
	must(t, s.Put(ctx, "a.piece", objstore.BytesBody(content)))
	good := m.RawObject(stored)
	if bytes.Equal(good[100:200], earlier[100:200]) {
		t.Error("two uploads have the same nonce")
	}
	changes := map[string][]byte{
		"empty": {}, "cut at a chunk": good[:2*n], "cut in a chunk": good[:len(good)-1], "cut in a header": good[:n+5],
		"another object": m.RawObject("b.sealed.piece"), "swapped chunks": slices.Concat(good[n:2*n], good[:n], good[2*n:]),
		"a chunk of another upload": slices.Concat(good[:n], earlier[n:]), "longer": slices.Concat(good, good[2*n:]),
	}
	for _, chunk := range []int{0, n, 2 * n} {
		for i := range 40 {
			flipped := bytes.Clone(good)
			flipped[chunk+i] ^= 1
			changes[fmt.Sprint("byte ", chunk+i)] = flipped
		}
	}
	for name, raw := range changes {
		m.SetRawObject(stored, raw)
		_, whole := s.Get(ctx, "a.piece")
		part := s.GetRange(ctx, "a.piece", 1, make([]byte, len(content)-1))
		if !errors.Is(whole, objstore.ErrCorrupt) || !errors.Is(part, objstore.ErrCorrupt) {
			t.Errorf("%s: %v; %v", name, whole, part)
		}
	}
}

// Later releases must be able to read stored objects, so these bytes must always decrypt.
func TestObjectInFirstEncryptionFormatDecrypts(t *testing.T) {
	raw, err := hex.DecodeString("0101e491d353e981ea2691bd8ae042e15211eeb050b5dfc7f2b0fa6fc52a5acd88653f")
	must(t, err)
	m := objstoretest.NewMemoryStore()
	m.SetRawObject("points/a.sealed.point", raw)
	if got, err := withKeys(t, m, oldKey).Get(t.Context(), "points/a.point"); string(got) != "hello" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestParseKeysAcceptsCommonFormats(t *testing.T) {
	want, err := objstore.ParseEncryptionKeys(newKey)
	must(t, err)
	const base64 = "+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/s="
	for _, text := range []string{
		base64, strings.ToUpper(newKey), "# 2026\r\n " + base64 + " # new\r\n\r\n" + oldKey, base64 + ", " + oldKey,
		strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(base64),
	} {
		if got, err := objstore.ParseEncryptionKeys(text); err != nil || got[0] != want[0] {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "# none", "hunter2", newKey[2:], newKey + "\nhunter2"} {
		if _, err := objstore.ParseEncryptionKeys(text); err == nil || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzDecrypt(f *testing.F) {
	m := objstoretest.NewMemoryStore()
	s := withKeys(f, m, oldKey)
	must(f, s.Put(f.Context(), "a.piece", hello))
	f.Add(m.RawObject("a.sealed.piece"), uint32(1), uint8(3))
	f.Fuzz(func(t *testing.T, raw []byte, offset uint32, length uint8) {
		m.SetRawObject("a.sealed.piece", raw)
		if got, err := s.Get(t.Context(), "a.piece"); err == nil && string(got) != "hello" {
			t.Errorf("opened as %q", got)
		}
		p := make([]byte, length)
		if s.GetRange(t.Context(), "a.piece", int64(offset), p) == nil && !strings.Contains("hello", string(p)) {
			t.Errorf("a range opened as %q", p)
		}
	})
}
