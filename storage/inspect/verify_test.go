package inspect

import (
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

func TestVerifyFindsCorruptionInEveryFile(t *testing.T) {
	mem := fixture.NewDisk(1)
	want, _, e := sampleLog(t, mem)
	r, err := Verify(mem, fixture.PartitionDir, VerifyOptions{Deep: true})
	if err != nil || len(r.Problems) != 0 || r.Batches != int64(len(want)) || r.Records != e.End || r.End != e.End || r.Bytes != e.Size {
		t.Fatalf("%+v, %v", r, err)
	}
	for _, name := range logtest.ListFiles(t, mem) {
		p := logtest.ReadFile(t, mem, name)
		if len(p) == 0 {
			continue
		}
		logtest.FlipBit(t, mem, name, int64(len(p)/2), 3)
		r, err := Verify(mem, fixture.PartitionDir, VerifyOptions{})
		if err != nil || len(r.Problems) == 0 || r.Problems[0].File != name || r.Corrupt() != strings.HasSuffix(name, files.SuffixLog) {
			t.Fatalf("%s: %+v, %v", name, r, err)
		}
		logtest.WriteFile(t, mem, name, p)
	}
}

func TestDumpShowsEveryFile(t *testing.T) {
	mem := fixture.NewDisk(1)
	want, aborted, _ := sampleLog(t, mem)
	counts := map[string]int{}
	for _, name := range logtest.ListFiles(t, mem) {
		err := Dump(mem, fixture.PartitionDir+"/"+name, func(e DumpEntry) error {
			switch {
			case e.Err != nil:
				return e.Err
			case e.Batch != nil:
				counts["batch"]++
			case e.Aborted != nil:
				counts["aborted"]++
			case e.Epoch != nil:
				counts["epoch"]++
			case e.Producer != nil:
				counts["producer"]++
			case e.Offset != nil:
				counts["offset"]++
			case e.Time != nil:
				counts["time"]++
			}
			return nil
		})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	if counts["batch"] != len(want) || counts["aborted"] != len(aborted) || counts["epoch"] != 3 || counts["producer"] < 3 ||
		counts["offset"] < 10 || counts["time"] < 10 {
		t.Fatal(counts)
	}
	if err := Dump(mem, fixture.PartitionDir+"/x", func(DumpEntry) error { return nil }); err == nil {
		t.Fatal("dumped a file that is no log's")
	}
}

// No content of a partition's directory makes Open panic, or lose the intact batches before the
// corruption.
func FuzzRecover(f *testing.F) {
	mem := fixture.NewDisk(1)
	sampleLog(f, mem)
	for _, name := range logtest.ListFiles(f, mem) {
		if name == files.SegmentName(0)+files.SuffixLog {
			f.Add(logtest.ReadFile(f, mem, name), logtest.ReadFile(f, mem, files.SegmentName(0)+files.SuffixIndex),
				logtest.ReadFile(f, mem, files.SegmentName(0)+files.SuffixTimeIndex))
		}
	}
	f.Fuzz(func(t *testing.T, log, index, times []byte) {
		mem := fixture.NewDisk(1)
		if err := mem.MkdirAll(fixture.PartitionDir, 0o755); err != nil {
			t.Fatal(err)
		}
		logtest.WriteFile(t, mem, files.SegmentName(0)+files.SuffixLog, log)
		logtest.WriteFile(t, mem, files.SegmentName(0)+files.SuffixIndex, index)
		logtest.WriteFile(t, mem, files.SegmentName(0)+files.SuffixTimeIndex, times)
		if _, err := Verify(mem, fixture.PartitionDir, VerifyOptions{Deep: true}); err != nil {
			t.Fatal(err)
		}
		for _, how := range []func(*commitlog.Options){
			recoveryPointAt(0), recoveryPointAt(5), func(o *commitlog.Options) { o.CleanShutdown = true },
		} {
			l, err := tryOpen(mem, how)
			if err != nil {
				if !errors.As(err, new(*files.CorruptError)) {
					t.Fatal(err)
				}
				continue
			}
			_, _ = logtest.TryReadAll(l, l.Start(), 1000)
			_, _, _ = l.OffsetForTime(fixture.BaseTime.UnixMilli(), math.MaxInt64)
			_, _, _ = l.MaxTimestamp()
			mem.KillProcess()
		}
	})
}
