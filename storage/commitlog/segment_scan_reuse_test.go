package commitlog

import (
	"os"
	"testing"

	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/testkit/reuse"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
)

func genSegmentBytes(t *rapid.T) (file []byte) {
	for i, size := range rapid.SliceOfN(rapid.IntRange(0, 2*lookupChunk), 0, 4).Draw(t, "sizes") {
		w := batch.NewBuilder(batch.BuilderOptions{BaseOffset: int64(i)})
		if err := w.Append(batch.Record{Value: make([]byte, size)}); err != nil {
			t.Fatal(err)
		}
		b, err := w.Build()
		if err != nil {
			t.Fatal(err)
		}
		file = append(file, b...)
	}
	return reuse.MaybeCorrupt(t, file)
}

func scanSegmentBytes(file []byte) (batches []string, err error) {
	f, err := vfs.NewMem(1).OpenFile("/segment", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if _, err := f.WriteAt(file, 0); err != nil {
		return nil, err
	}
	s := newScan(f, "/segment", 0, int64(len(file)), 0, lookupChunk)
	defer s.close()
	for s.pos < s.end {
		b, err := s.verifiedBatch()
		if err != nil {
			return nil, err
		}
		batches = append(batches, string(b))
		s.skip(b)
	}
	return batches, nil
}

func TestPooledScanRetainsNoState(t *testing.T) {
	reuse.CheckDecoder(t, genSegmentBytes, func() func([]byte) ([]string, error) {
		reuse.EmptySyncPools()
		return scanSegmentBytes
	})
}
