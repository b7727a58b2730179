package rawlog_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog/rawlogtest"
	"github.com/karstlog/karst/protocol/batch"
)

// A mirror converts legacy message formats, so verification must decode the original as the broker
// does.
func TestLegacyMessagesDecodeLikeTheirConvertedBatches(t *testing.T) {
	files, err := filepath.Glob("../../../../protocol/batch/testdata/clients/java-v[01]-*-20.bin")
	if err != nil || len(files) != 8 {
		t.Fatal(files, err)
	}
	for _, name := range files {
		set, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, logAppendTime := range []bool{false, true} {
			set := stored(set, logAppendTime)
			converted, _, err := batch.UpConvert(set, 0)
			if err != nil {
				t.Fatal(name, err)
			}
			got, want := records(t, page(set)), records(t, page(converted))
			if len(got) != 20 || len(want) != 20 {
				t.Fatalf("%s: %d and %d records", name, len(got), len(want))
			}
			for i, r := range got {
				if w := want[i]; r.Offset != w.Offset || r.Timestamp != w.Timestamp || !bytes.Equal(r.Value, w.Value) {
					t.Errorf("%s: %+v, converted %+v", name, r, w)
				}
			}
		}
	}
}

// stored gives a producer's message set what a broker would: a wrapper gets its last offset, and in
// format 1 perhaps the broker's time.
func stored(set []byte, logAppendTime bool) []byte {
	const crcAt, magicAt, attributesAt, timestampAt = 12, 16, 17, 18
	if set = bytes.Clone(set); set[attributesAt]&7 == 0 {
		return set
	}
	binary.BigEndian.PutUint64(set, 19)
	if logAppendTime && set[magicAt] == 1 {
		set[attributesAt] |= 8
		binary.BigEndian.PutUint64(set[timestampAt:], 4711)
		binary.BigEndian.PutUint32(set[crcAt:], crc32.ChecksumIEEE(set[magicAt:]))
	}
	return set
}

// page is a log that responds to every fetch with the same bytes.
type page []byte

func (p page) Bounds(context.Context) (rawlog.Bounds, error) { return rawlog.Bounds{}, nil }

func (p page) Fetch(context.Context, int64) (rawlog.FetchedPage, error) {
	return rawlog.FetchedPage{Batches: p}, nil
}

func records(t *testing.T, log rawlog.Log) (all []*rawlog.Record) {
	t.Helper()
	if err := rawlog.NewCursor(log, 0, 20).Each(t.Context(), func(r *rawlog.Record) { all = append(all, r) }); err != nil {
		t.Fatal(err)
	}
	return all
}

func TestAbortedRecordsAreMarked(t *testing.T) {
	log := rawlogtest.New("abort +a=0 +b=0 c=1 abort +d=1 commit abort +e=0 abort +f=1 commit . . . . . . . g=1")
	var committed string
	for _, r := range records(t, log) {
		if r.Committed() {
			committed += string(r.Key)
		}
	}
	if committed != "cdfg" {
		t.Error(committed)
	}
}
