package batch

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"testing"
)

func downConvert(t testing.TB, batches []byte, magic int8, o DownConvertOptions) []byte {
	t.Helper()
	out, _, err := DownConvert(nil, batches, magic, o)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// unwrap returns the message set inside a wrapper message, and the wrapper.
func unwrap(t testing.TB, set []byte) ([]byte, legacyRecord) {
	t.Helper()
	e, rest, err := cutEntry(set)
	if err != nil || e == nil || len(rest) != 0 {
		t.Fatalf("not one entry: %v, %d bytes more", err, len(rest))
	}
	w, err := messageSetEntry(e).parse()
	if err != nil {
		t.Fatal(err)
	}
	var s stream
	if err := s.openAs(w.codec, w.value, 0, w.magic == 0); err != nil {
		t.Fatal(err)
	}
	defer s.close()
	var out []byte
	for {
		end, err := s.ended()
		if err != nil {
			t.Fatal(err)
		}
		if end {
			return out, w
		}
		out = append(out, s.buf...)
		s.buf = nil
	}
}

func TestDownConvertMatchesJavaClient(t *testing.T) {
	for magic := range int8(2) {
		for _, c := range oldCodecs {
			t.Run(fmt.Sprint(magic, c), func(t *testing.T) {
				got := downConvert(t, clientFile(t, "java-v2-"+c.String()+"-20"), magic, DownConvertOptions{})
				want := clientFile(t, fmt.Sprintf("java-v%d-%s-20", magic, c))
				if c == None {
					wantSame(t, got, want)
					return
				}
				gotInner, gotWrapper := unwrap(t, got)
				wantInner, wantWrapper := unwrap(t, want)
				wantSame(t, gotInner, wantInner)
				if messageSetEntry(got).offset() != messageSetEntry(want).offset() ||
					gotWrapper.timestamp != wantWrapper.timestamp ||
					gotWrapper.codec != wantWrapper.codec || gotWrapper.key != nil {
					t.Error(gotWrapper, wantWrapper)
				}
				wantSame(t, got[posMagic:legacyV0Key], want[posMagic:legacyV0Key])
			})
		}
	}
}

func TestDownConvertedBatchRoundTrip(t *testing.T) {
	for _, c := range oldCodecs {
		for magic := range int8(2) {
			rs := clientRecords(int(magic), 300)
			set := downConvert(t, build(t, BuilderOptions{Codec: c}, rs...), magic, DownConvertOptions{})
			wantSame(t, records(t, admitLegacy(t, set, permissiveRules()).Batch), rs)
		}
	}
}

// compacted has gaps before, between and after its records.
func compacted(t testing.TB, c Codec) Batch {
	rs := smallRecords(3)
	rs[0].Offset, rs[1].Offset, rs[2].Offset = 102, 105, 109
	b := build(t, BuilderOptions{Codec: c, BaseOffset: 100, KeepOffsets: true}, rs...)
	return withHeaderEdit(b, func(b Batch) { putInt32(b[posLast:], 11) })
}

func TestDownConvertKeepsOffsetsWithGaps(t *testing.T) {
	for magic := range int8(2) {
		var got []int64
		set := downConvert(t, compacted(t, None), magic, DownConvertOptions{})
		for len(set) > 0 {
			e, rest, _ := cutEntry(set)
			got, set = append(got, messageSetEntry(e).offset()), rest
		}
		wantSame(t, got, []int64{102, 105, 109})

		set = downConvert(t, compacted(t, Gzip), magic, DownConvertOptions{})
		inner, _ := unwrap(t, set)
		got = nil
		for len(inner) > 0 {
			e, rest, _ := cutEntry(inner)
			got, inner = append(got, messageSetEntry(e).offset()), rest
		}
		want := []int64{102, 105, 109}
		if magic == 1 {
			want = []int64{0, 3, 7}
		}
		wantSame(t, got, want)
		if messageSetEntry(set).offset() != 109 {
			t.Error(messageSetEntry(set).offset())
		}
	}
}

func TestDownConvertMarksAppendTime(t *testing.T) {
	o := BuilderOptions{LogAppendTime: true, AppendTime: start + 77}
	set := downConvert(t, build(t, o, smallRecords(1)...), 1, DownConvertOptions{})
	m, _ := messageSetEntry(set).parse()
	if !m.logAppend || m.timestamp != start+77 {
		t.Error(m)
	}
	o.Codec = LZ4
	inner, w := unwrap(t, downConvert(t, build(t, o, smallRecords(2)...), 1, DownConvertOptions{}))
	if !w.logAppend || w.timestamp != start+77 || inner[legacyAttrs] != 0 {
		t.Error(w)
	}
	if set := downConvert(t, build(t, BuilderOptions{LogAppendTime: true}, smallRecords(1)...), 0,
		DownConvertOptions{}); set[legacyAttrs] != 0 {
		t.Error("magic 0 has no such bit")
	}
}

func TestDownConvertDropsControlAndOlderBatches(t *testing.T) {
	first, second := build(t, BuilderOptions{}, smallRecords(4)...), build(t, BuilderOptions{BaseOffset: 5}, smallRecords(2)...)
	marker := EndTxnMarker(TxnMarker{Commit: true})
	marker.SetBaseOffset(4)
	all := slices.Concat(first, marker, second, first[:40])
	offsets := func(o DownConvertOptions) (out []int64) {
		set := downConvert(t, all, 1, o)
		for len(set) > 0 {
			e, rest, _ := cutEntry(set)
			out, set = append(out, messageSetEntry(e).offset()), rest
		}
		return out
	}
	wantSame(t, offsets(DownConvertOptions{}), []int64{0, 1, 2, 3, 5, 6})
	wantSame(t, offsets(DownConvertOptions{From: 2}), []int64{2, 3, 5, 6})
	wantSame(t, offsets(DownConvertOptions{From: 6}), []int64{6})
	one := len(downConvert(t, first, 1, DownConvertOptions{})) / 4
	wantSame(t, offsets(DownConvertOptions{MaxBytes: 3*one + 2}), []int64{0, 1, 2})
	wantSame(t, offsets(DownConvertOptions{MaxBytes: 3 * one}), []int64{0, 1, 2})
	wantSame(t, offsets(DownConvertOptions{MaxBytes: 5}), []int64(nil))
	wantSame(t, offsets(DownConvertOptions{MaxBytes: 5, WholeFirst: true}), []int64{0})
}

func TestDownConvertKeepsWrappersWhole(t *testing.T) {
	b := build(t, BuilderOptions{Codec: Gzip}, smallRecords(4)...)
	c := build(t, BuilderOptions{Codec: Gzip, BaseOffset: 4}, smallRecords(4)...)
	all := append(slices.Clone(b), c...)
	one := downConvert(t, b, 0, DownConvertOptions{})
	wantSame(t, len(downConvert(t, all, 0, DownConvertOptions{MaxBytes: len(one)})), len(one))
	wantSame(t, len(downConvert(t, all, 0, DownConvertOptions{MaxBytes: len(one) - 1})), 0)
	wantSame(t, len(downConvert(t, all, 0, DownConvertOptions{MaxBytes: 1, WholeFirst: true})), len(one))
	wantSame(t, downConvert(t, all, 0, DownConvertOptions{From: 5}), downConvert(t, c, 0, DownConvertOptions{}))
	prefix := []byte("before")
	got, _, err := DownConvert(slices.Clone(prefix), all, 0, DownConvertOptions{MaxBytes: len(one)})
	if err != nil || !bytes.Equal(got, append(prefix, one...)) {
		t.Error(err, "dst is not kept")
	}
}

func TestDownConvertRejectsZstd(t *testing.T) {
	z := build(t, BuilderOptions{Codec: Zstd, BaseOffset: 4}, smallRecords(4)...)
	_, _, err := DownConvert(nil, z, 1, DownConvertOptions{})
	_ = wantError[*UnsupportedCodecError](t, err)
	before := build(t, BuilderOptions{}, smallRecords(4)...)
	wantSame(t, downConvert(t, slices.Concat(before, z), 1, DownConvertOptions{}), downConvert(t, before, 1, DownConvertOptions{}))
	_, _, err = DownConvert(nil, withHeaderEdit(before, func(b Batch) { b[posMagic] = 1 }), 1, DownConvertOptions{})
	_ = wantError[*CorruptError](t, err)
}

func TestDownConvertSkipsBatchesThatCompactionEmptied(t *testing.T) {
	b := withHeaderEdit(build(t, BuilderOptions{}, smallRecords(4)...)[:HeaderSize], func(b Batch) {
		putInt32(b[posSize:], HeaderSize-overhead)
		putInt32(b[posCount:], 0)
	})
	if got := downConvert(t, b, 1, DownConvertOptions{}); len(got) != 0 {
		t.Error(got)
	}
	if rs := records(t, b); len(rs) != 0 {
		t.Error(rs)
	}
}

func TestLegacyLZ4HeaderMatchesTestVectors(t *testing.T) {
	rs := []Record{
		{Timestamp: start, Key: []byte("k0"), Value: bytes.Repeat([]byte("hello-karst-"), 12)},
		{Timestamp: start + 1, Key: []byte("k1"), Value: bytes.Repeat([]byte("hello-karst-"), 12)},
	}
	b := build(t, BuilderOptions{Codec: LZ4}, rs...)
	v0, v1 := downConvert(t, b, 0, DownConvertOptions{}), downConvert(t, b, 1, DownConvertOptions{})
	if binary.BigEndian.Uint64(v0) != 1 || !bytes.Equal(v0[posMagic:22], unhex(t, "00 03 ffffffff")) ||
		!bytes.Equal(v0[26:33], unhex(t, "04224d18 60 40 1a")) {
		t.Errorf("%x", v0)
	}
	if binary.BigEndian.Uint64(v1) != 1 || !bytes.Equal(v1[posMagic:30], unhex(t, "01 03 0000018bcfe56801 ffffffff")) ||
		!bytes.Equal(v1[34:41], unhex(t, "04224d18 60 40 82")) {
		t.Errorf("%x", v1)
	}
}
