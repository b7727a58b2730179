package rollbackcheck

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

func checkpointAt(generation, index uint64) Checkpoint {
	return Checkpoint{Run: uuid.UUID{1}, Generation: generation, Index: index, Term: 2, Sum: 7}
}

func TestCorruptCheckpointIsIgnored(t *testing.T) {
	dir, whole := t.TempDir(), checkpointAt(1, 9).encode()
	for i := range whole {
		flipped := slices.Clone(whole)
		flipped[i] ^= 2
		for _, corrupt := range [][]byte{flipped, whole[:i]} {
			err := os.WriteFile(filepath.Join(dir, fileName), corrupt, 0o600)
			if n := ReadCheckpoint(vfs.OS(), dir); err != nil || n != (Checkpoint{}) {
				t.Fatalf("byte %d: got %+v, %v", i, n, err)
			}
		}
	}
}

func TestReadNewestUsesOnlyCheckpointsOfLastRun(t *testing.T) {
	disk, data, logs := vfs.OS(), t.TempDir(), []string{t.TempDir(), t.TempDir()}
	for _, c := range []struct {
		start dirstate.StartupRecord
		want  Checkpoint
	}{
		{dirstate.StartupRecord{Incarnation: uuid.UUID{1}}, checkpointAt(2, 5)},
		{dirstate.StartupRecord{Incarnation: uuid.UUID{2}, KnownRuns: []uuid.UUID{{1}}}, checkpointAt(2, 5)}, // a startup has failed
		// a release without checkpoints has run
		{dirstate.StartupRecord{Incarnation: uuid.UUID{2}}, Checkpoint{}},
	} {
		c.start.Meta = files.MetaProperties{ClusterID: uuid.UUID{8}.String(), NodeID: 1, DirectoryID: uuid.UUID{9}}
		err := errors.Join(c.start.Write(disk, logs[0]), checkpointAt(1, 90).Store(disk, data),
			checkpointAt(2, 5).Store(disk, logs[0]), checkpointAt(2, 4).Store(disk, logs[1]))
		if got := readNewest(disk, data, logs); err != nil || got != c.want {
			t.Errorf("after %+v: got %+v, %v", c.start, got, err)
		}
	}
}

func TestWriterTracksChangesAndWritesAtShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var index atomic.Uint64
		changed := make(chan struct{}, 1)
		k := checkpointWriter{
			FS: vfs.OS(), Dir: t.TempDir(), Changed: changed, Logger: slog.New(slog.DiscardHandler),
			Current: func() Checkpoint { return checkpointAt(1, index.Load()) },
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() { _ = k.Run(ctx) }()
		for _, event := range []func(){func() {}, func() { changed <- struct{}{} }, stop} {
			event()
			time.Sleep(2 * writeInterval)
			if got := ReadCheckpoint(k.FS, k.Dir); got != k.Current() {
				t.Errorf("got %+v, want %+v", got, k.Current())
			}
			index.Add(1)
		}
	})
}
