package commitlog

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestPreviousRewindIsInferredFromBatchIfMarkFileIsMissing(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	for range 2 {
		mustAppend(t, l, fixture.BatchSpec{Leader: localEpoch})
	}
	next := IngestRewind{Epoch: localEpoch + 2, Previous: ingestEpoch, To: 1}
	if _, err := l.RewindIngest(next.Epoch, next); err != nil || l.End() != 1 {
		t.Errorf("the log ends at %d: %v", l.End(), err)
	}
}

func TestTieredLogKeepsLogStartWithoutMarkFiles(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	for range 5 {
		mustAppend(t, l, fixture.BatchSpec{Size: int(small().SegmentBytes) / 2})
	}
	l.SetHighWatermark(l.End())
	if err := retainWith(l, archivedTo(l, l.End())); err != nil || l.LocalStart() == 0 {
		t.Fatalf("the local log starts at %d: %v", l.LocalStart(), err)
	}
	mustClose(t, l)
	entries, err := disk.ReadDir(fixture.PartitionDir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "karst.") {
			err = errors.Join(err, disk.Remove(filepath.Join(fixture.PartitionDir, e.Name())))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	l = openTest(t, disk, with(func(c *Config) { c.Archive.Tiered = true }))
	if l.Start() != 0 {
		t.Errorf("the log starts at %d, so its archive would give up the records before that", l.Start())
	}
}
