package batch

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// seed adds to a fuzz target the real clients' test files whose names contain part.
func seed(f *testing.F, part string) {
	names, err := filepath.Glob(filepath.Join("testdata", "clients", "*.bin"))
	if err != nil || len(names) == 0 {
		f.Fatal("no files of clients", err)
	}
	for _, name := range names {
		if !strings.Contains(name, part) || strings.Contains(name, "-300") {
			continue
		}
		b, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
}

// fuzzLimit limits the size to which a fuzzed payload may decompress.
const fuzzLimit = 1 << 20

// withValidCRC returns p with a matching CRC, so that the fuzzer gets past the CRC check.
func withValidCRC(p []byte) []byte {
	p = slices.Clone(p)
	if len(p) >= HeaderSize {
		size, ok := PeekSize(p)
		if ok && size >= HeaderSize && size <= len(p) {
			Batch(p[:size]).updateCRC()
		}
	}
	return p
}

func FuzzNext(f *testing.F) {
	seed(f, "v2")
	f.Fuzz(func(t *testing.T, p []byte) {
		for len(p) > 0 {
			b, rest, err := SplitFirst(p)
			if err != nil {
				return
			}
			if len(b)+len(rest) != len(p) || b.Size() != len(b) {
				t.Fatal("bytes got lost")
			}
			_ = b.Check()
			_, _ = b.DeleteHorizon()
			_ = b.LastSequence() + int32(b.NextOffset())
			p = rest
		}
	})
}

// An accepted batch can be read, satisfies the rules, and is accepted again unchanged.
func FuzzAdmit(f *testing.F) {
	seed(f, "")
	f.Fuzz(func(t *testing.T, p []byte) {
		for _, r := range []*ValidationRules{
			{KeepProducerCodec: true, BeforeMax: NoTimestampLimit, AfterMax: NoTimestampLimit, MaxDecompressedBytes: fuzzLimit},
			{Target: LZ4, LogAppendTime: true, Now: start, MaxBytes: fuzzLimit, MaxDecompressedBytes: fuzzLimit},
			{KeepProducerCodec: true, Compacted: true, BeforeMax: hour, AfterMax: hour, Now: start, MaxDecompressedBytes: fuzzLimit},
		} {
			a, err := ValidateProduced(withValidCRC(p), r)
			if err != nil {
				continue
			}
			readAll(t, a)
			again, err := ValidateProduced(slices.Clone(a.Batch), r)
			if err != nil || !bytes.Equal(again.Batch, a.Batch) {
				t.Fatal("admitted, and not again:", err)
			}
		}
		_, _ = ValidateProduced(withValidCRC(p), &ValidationRules{KeepProducerCodec: true, HeaderOnly: true})
	})
}

func readAll(t *testing.T, a Validated) {
	if err := a.Batch.Check(); err != nil {
		t.Fatal(err)
	}
	r := NewReader(0)
	defer r.Close()
	n := 0
	if err := r.Reset(a.Batch); err != nil {
		t.Fatal(err)
	}
	for ; r.Next(); n++ {
		if r.Record().Offset != a.Batch.BaseOffset()+int64(n) {
			t.Fatal("offset", r.Record().Offset)
		}
	}
	if r.Err() != nil || n != a.Records {
		t.Fatal(n, a.Records, r.Err())
	}
}

func FuzzAdmitLegacy(f *testing.F) {
	seed(f, "")
	f.Fuzz(func(t *testing.T, p []byte) {
		for _, r := range []*ValidationRules{
			{KeepProducerCodec: true, BeforeMax: NoTimestampLimit, AfterMax: NoTimestampLimit, MaxDecompressedBytes: fuzzLimit},
			{Target: Snappy, Compacted: true, LogAppendTime: true, MaxBytes: fuzzLimit, MaxDecompressedBytes: fuzzLimit},
		} {
			set := slices.Clone(p)
			updateSetCRCs(set)
			a, err := ValidateProducedLegacy(set, r)
			if err == nil && a.Batch != nil {
				readAll(t, a)
			}
		}
	})
}

// updateSetCRCs recomputes the CRCs of a message set's entries.
func updateSetCRCs(p []byte) {
	for {
		e, rest, err := cutEntry(p)
		if err != nil || e == nil {
			return
		}
		if e[posMagic] < magicV2 {
			endEntry(e)
		} else if len(e) >= HeaderSize {
			Batch(e).updateCRC()
		}
		p = rest
	}
}

// A message set that was down-converted from a valid batch is accepted again.
func FuzzDownConvert(f *testing.F) {
	seed(f, "v2")
	f.Fuzz(func(t *testing.T, p []byte) {
		for magic := range int8(2) {
			for _, o := range []DownConvertOptions{
				{MaxDecompressedBytes: fuzzLimit}, {MaxBytes: 500, From: 3, WholeFirst: true, MaxDecompressedBytes: fuzzLimit},
			} {
				set, _, err := DownConvert(nil, withValidCRC(p), magic, o)
				if err != nil && len(set) > 0 {
					t.Fatal("both an error and a set")
				}
				for len(set) > 0 {
					e, rest, err := cutEntry(set)
					if err != nil || e == nil {
						t.Fatal("not whole entries", err)
					}
					if _, err := messageSetEntry(e).parse(); err != nil {
						t.Fatal(err)
					}
					set = rest
				}
			}
		}
	})
}

func FuzzReader(f *testing.F) {
	seed(f, "v2")
	f.Fuzz(func(t *testing.T, p []byte) {
		b, _, err := SplitFirst(p)
		if err != nil {
			return
		}
		r := NewReader(fuzzLimit)
		defer r.Close()
		for c := range 8 { // the same payload as every codec
			b[posAttrs+1] = b[posAttrs+1]&^maskCodec | byte(c)
			if err := r.Reset(b); err != nil {
				continue
			}
			for r.Next() {
				_ = r.Record().Clone()
			}
		}
	})
}

// Any decompressed payload is unchanged by another round of compression and decompression.
func FuzzDecompress(f *testing.F) {
	names, _ := filepath.Glob(filepath.Join("testdata", "clients", "*v2*-20.bin"))
	for _, name := range names {
		b, _ := os.ReadFile(name)
		f.Add(b[HeaderSize:])
	}
	for name, bomb := range bombs(8 << 20) {
		if len(bomb) < 64<<10 {
			f.Add(bomb)
		}
		_ = name
	}
	f.Fuzz(func(t *testing.T, p []byte) {
		for _, c := range allCodecs {
			out, err := Decompress(nil, c, p, fuzzLimit)
			if c != None && len(out) > fuzzLimit {
				t.Fatal(c, len(out))
			}
			if err != nil {
				continue
			}
			packed, err := Compress(nil, c, 0, out)
			if err != nil {
				t.Fatal(err)
			}
			again, err := Decompress(nil, c, packed, 0)
			if err != nil || !bytes.Equal(again, out) {
				t.Fatal(c, err)
			}
		}
	})
}

func FuzzParseControl(f *testing.F) {
	seed(f, "v2-none")
	f.Add([]byte(EndTxnMarker(TxnMarker{Commit: true})))
	f.Fuzz(func(t *testing.T, p []byte) {
		if b, _, err := SplitFirst(p); err == nil {
			_, _, _ = ParseControl(b)
		}
	})
}
