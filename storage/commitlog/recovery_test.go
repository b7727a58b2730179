package commitlog

import (
	"bytes"
	"testing"

	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// Recovery truncates only writes that the last crash can have torn. Missing files are corruption,
// and a suspected loss marks the log as incomplete.
func TestRecoveryTruncatesOnlyTornWrites(t *testing.T) {
	size := len(fixture.BatchSpec{Size: 3000}.Build()) // five batches; the second spans the first page boundary, the last the third
	zero := func(from, to int) func([]byte) []byte {
		return func(p []byte) []byte { clear(p[from:to]); return p }
	}
	padded := func(change func([]byte) []byte) func([]byte) []byte {
		return func(p []byte) []byte { return append(change(p), make([]byte, 9000)...) }
	}
	const corruption = -1
	for name, c := range map[string]struct {
		change      func([]byte) []byte
		kill, power int64 // the log end offset
		suspect     bool  // the log is marked after a kill
	}{
		"unused room":              {func(p []byte) []byte { return append(p, make([]byte, 9000)...) }, 5, 5, false},
		"ends at a page":           {func(p []byte) []byte { return p[:2*pageSize] }, 2, 2, false},
		"ends elsewhere":           {func(p []byte) []byte { return p[:9000] }, 2, 2, true},
		"zeros from a page on":     {zero(2*pageSize, 5*size), 2, 2, false},
		"zeros from a sector on":   {zero(3*pageSize+sectorSize, 5*size), corruption, 4, false},
		"one zero before a page":   {zero(pageSize-1, pageSize), corruption, corruption, false},
		"63 zeros before a page":   {zero(pageSize-63, pageSize), corruption, corruption, false},
		"64 zeros before a page":   {zero(pageSize-64, pageSize), corruption, 1, false},
		"a sector of zeros":        {zero(pageSize, pageSize+sectorSize), corruption, 1, false},
		"a byte of the last batch": {zero(5*size-9, 5*size-8), corruption, corruption, false},
		"the same, before padding": {padded(zero(5*size-9, 5*size-8)), corruption, corruption, false},
		"a torn sector":            {padded(zero(5*size-40, 5*size)), corruption, 4, false},
		"one with two zeros":       {padded(zero(5*size-2, 5*size)), corruption, 4, false},
		"garbage behind the end":   {func(p []byte) []byte { return append(p, bytes.Repeat([]byte{7}, 99)...) }, corruption, 5, false},
	} {
		for sameBoot, want := range map[bool]int64{true: c.kill, false: c.power} {
			disk := fixture.NewDisk(1)
			l := openTest(t, disk, with(func(c *Config) { c.SegmentBytes = 1 << 20 }))
			for range 5 {
				mustAppend(t, l, fixture.BatchSpec{Size: 3000})
			}
			disk.KillProcess()
			file := files.SegmentName(0) + files.SuffixLog
			before := c.change(logtest.ReadFile(t, disk, file))
			logtest.WriteFile(t, disk, file, before)
			l, err := tryOpen(disk, func(o *Options) {
				o.SameBoot, o.GapsTracked = sameBoot, true
			})
			suspect := err == nil && l.IncompleteMark().Causes != 0
			if want == corruption && (!files.IsCorrupt(err) || !bytes.Equal(before, logtest.ReadFile(t, disk, file))) ||
				want != corruption && (err != nil || l.End() != want || suspect != (c.suspect && sameBoot)) {
				t.Errorf("%s, same boot %v: %v, doubt %v; want end %d", name, sameBoot, err, suspect, want)
			}
		}
	}
}
