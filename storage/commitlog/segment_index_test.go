package commitlog

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// A file that is truncated under its mapping faults like one with an unreadable sector.
func TestFaultInAMappedIndexRebuildsIt(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("indexes are not mapped")
	}
	read := func(l *Log) error {
		s, err := l.Read(ReadOptions{From: 5, Before: noLimit, MaxBytes: 1, WholeFirst: true})
		s.Release()
		return err
	}
	search := func(l *Log) error {
		_, _, err := l.OffsetForTime(fixture.BaseTime.UnixMilli()+5, noLimit)
		return err
	}
	for name, c := range map[string]struct {
		suffix string
		use    func(*Log) error
	}{
		"read":       {files.SuffixIndex, read},
		"time":       {files.SuffixTimeIndex, search},
		"truncation": {files.SuffixIndex, func(l *Log) error { _, err := l.segments.all()[0].endBefore(0, 5); return err }},
	} {
		var logged bytes.Buffer
		l := openTest(t, vfs.OS(), func(o *Options) {
			o.Dir, o.Logger = filepath.Join(t.TempDir(), "t-0"), slog.New(slog.NewTextHandler(&logged, nil))
		})
		for i := range int64(20) {
			mustAppend(t, l, fixture.BatchSpec{Size: 300, Time: fixture.BaseTime.UnixMilli() + i})
		}
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		if err := c.use(l); err != nil {
			t.Fatal(err)
		}
		path := files.SegmentPath(l.Dir(), 0, c.suffix)
		if err := os.Truncate(path, 0); err != nil {
			t.Fatal(err)
		}
		l.reader.hints.reset()
		if err := c.use(l); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if info, err := os.Stat(path); err != nil || info.Size() == 0 || strings.Count(logged.String(), "memory fault") != 1 {
			t.Errorf("%s: the index is not rebuilt (%v), or the log does not say so once: %s", name, err, &logged)
		}
		mustClose(t, l)
	}
}
