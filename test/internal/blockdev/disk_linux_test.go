package blockdev

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/wal"
)

func TestMain(m *testing.M) {
	ServeIfChild()
	os.Exit(m.Run())
}

// A direct write is volatile until its sync, and a power failure during that sync tears it.
func TestPowerFailureTearsOnlyWhatIsNotSynced(t *testing.T) {
	testkit.Slow(t)
	s := Start(t)
	d := s.AddDisk(128 << 20)
	path := filepath.Join(d.Dir, "file")
	f, err := wal.Open(vfs.OS(), path)
	s.must(err)
	s.must(wal.FillWithZeros(f, 0, 3*wal.BlockSize))
	s.must(vfs.OS().SyncDir(d.Dir))
	var w wal.Writer
	commit := bytes.Repeat([]byte{1}, wal.BlockSize-SectorSize)
	write := func(block int64) error { return w.Commit(f, wal.CommitPosition{Pos: block * wal.BlockSize}, commit) }

	extents, done := d.Extents(path), make(chan error)
	s.SchedulePowerLoss(FlushTrigger{Sectors: 2, Extents: extents, Skip: 1}, d)
	s.must(write(0))
	go func() { done <- write(1) }()
	testkit.Eventually(t, "power fails", d.HasLostPower)
	d.UnblockIO()
	s.must(<-done)
	s.must(write(2))
	s.must(f.Close())
	tornSectors := d.RestorePower(SectorLossOptions{Tear: extents})

	data, err := os.ReadFile(path)
	s.must(err)
	survivors := make([]int, 3)
	for pos := 0; pos < len(data); pos += SectorSize {
		if !isZero(data[pos : pos+SectorSize]) {
			survivors[pos/wal.BlockSize]++
		}
	}
	if !slices.Equal(survivors, []int{8, 1, 0}) || tornSectors != (TornSectors{Kept: 1, Lost: 7}) {
		t.Errorf("surviving sectors of each block: %v; damage: %+v", survivors, tornSectors)
	}
}
