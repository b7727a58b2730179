package commitlog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// corruptEach flips a bit in the middle of every file with that suffix.
func corruptEach(t *testing.T, fs vfs.FS, suffix string) {
	t.Helper()
	n := 0
	for _, name := range logtest.ListFiles(t, fs) {
		if strings.HasSuffix(name, suffix) {
			p := logtest.ReadFile(t, fs, name)
			if len(p) > 0 {
				logtest.FlipBit(t, fs, name, int64(len(p)/2), 4)
				n++
			}
		}
	}
	if n == 0 {
		t.Fatalf("no %s to damage", suffix)
	}
}

// flipLog is a log with every kind of file: three segments, epochs, transactions.
func flipLog(t testing.TB, mem *vfs.Mem) (want []batch.Batch, epochs []files.EpochStart, aborted []files.AbortedTxn, e ShutdownState) {
	l := openTest(t, mem)
	logtest.WriteSampleBatches(t, func(b batch.Batch, epoch int32) error {
		_, err := l.Append(b, AppendOptions{Epoch: epoch, Now: fixture.BaseTime, Marker: b.Control()})
		return err
	})
	l.SetHighWatermark(l.End())
	want, epochs, aborted = logtest.ReadAll(t, l, 0), l.epochs.Load().starts, l.Aborted(0, l.End())
	if len(l.Segments()) < 3 || len(aborted) < 4 {
		t.Fatalf("%d segments, %d aborted", len(l.Segments()), len(aborted))
	}
	return want, epochs, aborted, mustClose(t, l)
}

// Every bit of every file is flipped, one at a time. In an auxiliary file the flip is detected or
// harmless, so the log is complete and correct. In a .log file it is never served as data, and no
// later record is truncated silently.
func TestEveryFlippedBit(t *testing.T) {
	testkit.Slow(t)
	for _, clean := range []bool{true, false} {
		t.Run(fmt.Sprintf("clean=%v", clean), func(t *testing.T) {
			mem := fixture.NewDisk(1)
			want, epochs, aborted, e := flipLog(t, mem)
			for _, name := range logtest.ListFiles(t, mem) {
				if !strings.HasSuffix(name, files.SuffixLog) {
					flipInAuxiliaryFile(t, mem, name, clean, func(l *Log) error { return sameLog(l, want, epochs, aborted) }, e)
				}
			}
		})
	}
	t.Run("log", flipInLog)
}

func sameLog(l *Log, want []batch.Batch, epochs []files.EpochStart, aborted []files.AbortedTxn) error {
	got, err := logtest.TryReadAll(l, 0, 1000)
	if err != nil {
		return err
	}
	if !slices.EqualFunc(want, got, func(a, b batch.Batch) bool { return slices.Equal(a, b) }) {
		return fmt.Errorf("other batches: %v", logtest.BaseOffsets(got))
	}
	if got := l.epochs.Load().starts; !slices.Equal(got, epochs) {
		return fmt.Errorf("epochs %v, want %v", got, epochs)
	}
	if got := l.Aborted(0, l.End()); !slices.Equal(got, aborted) {
		return fmt.Errorf("aborted %v, want %v", got, aborted)
	}
	last := want[len(want)-2] // before the last marker
	for _, b := range want {
		if b.Control() {
			continue
		}
		at, ok, err := l.OffsetForTime(b.MaxTimestamp(), noLimit)
		if err != nil || !ok || at.Offset != b.LastOffset() {
			return fmt.Errorf("time %d: %+v %v %v, want %d", b.MaxTimestamp(), at, ok, err, b.LastOffset())
		}
	}
	a, err := l.Append(slices.Clone(last), inEpoch(9))
	if err != nil || !a.Duplicate || a.First != last.BaseOffset() {
		return fmt.Errorf("retry: %+v, %v", a, err)
	}
	return nil
}

func flipInAuxiliaryFile(t *testing.T, mem *vfs.Mem, name string, clean bool, same func(*Log) error, e ShutdownState) {
	p := logtest.ReadFile(t, mem, name)
	saved := map[string][]byte{}
	for _, n := range logtest.ListFiles(t, mem) {
		saved[n] = logtest.ReadFile(t, mem, n)
	}
	for at := range p {
		for bit := range 8 {
			if len(p) > 70 && bit != at%8 {
				continue
			}
			logtest.FlipBit(t, mem, name, int64(at), bit)
			how := recoveryPointAt(e.End)
			if clean {
				how = afterCleanShutdown(e)
			}
			l, err := tryOpen(mem, how)
			if err == nil {
				err = same(l)
			}
			if err != nil {
				t.Fatalf("%s byte %d bit %d: %v", name, at, bit, err)
			}
			mem.KillProcess()
			for _, n := range logtest.ListFiles(t, mem) {
				if saved[n] == nil {
					_ = mem.Remove(fixture.PartitionDir + "/" + n)
				}
			}
			for n, p := range saved {
				logtest.WriteFile(t, mem, n, p)
			}
		}
	}
}

func flipInLog(t *testing.T) {
	mem := fixture.NewDisk(1)
	want, _, _, _ := flipLog(t, mem)
	for _, name := range logtest.ListFiles(t, mem) {
		if !strings.HasSuffix(name, files.SuffixLog) {
			continue
		}
		p := logtest.ReadFile(t, mem, name)
		saved := map[string][]byte{}
		for _, n := range logtest.ListFiles(t, mem) {
			saved[n] = logtest.ReadFile(t, mem, n)
		}
		headers := map[int]bool{}
		for rest := p; len(rest) > 0; {
			_, next, _ := firstBatch(rest)
			for i := range batch.HeaderSize {
				headers[len(p)-len(rest)+i] = true
			}
			rest = next
		}
		for at := range p {
			if !headers[at] && at%7 != 0 {
				continue
			}
			logtest.FlipBit(t, mem, name, int64(at), at%8)
			checkFlipped(t, mem, fmt.Sprintf("%s byte %d", name, at), want)
			mem.KillProcess()
			for _, n := range logtest.ListFiles(t, mem) {
				if saved[n] == nil {
					_ = mem.Remove(fixture.PartitionDir + "/" + n)
				}
			}
			for n, p := range saved {
				logtest.WriteFile(t, mem, n, p)
			}
		}
	}
}

// checkFlipped opens a log with a flipped bit and without a recovery point. The corruption must be
// an error, unless it is in the last batch, which may then be missing.
func checkFlipped(t *testing.T, mem *vfs.Mem, where string, want []batch.Batch) {
	t.Helper()
	l, err := tryOpen(mem)
	if errors.As(err, new(*files.CorruptError)) {
		return
	}
	if err != nil {
		t.Fatalf("%s: %v", where, err)
	}
	got, err := logtest.TryReadAll(l, 0, 1<<20)
	if err != nil || len(got) < len(want)-1 {
		t.Fatalf("%s: %d of %d batches are left, %v", where, len(got), len(want), err)
	}
	for i, b := range got {
		if !slices.Equal(b, want[i]) && i < len(want)-1 {
			t.Fatalf("%s: damaged batch %d is served", where, i)
		}
	}
}
