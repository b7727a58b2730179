package commitlog

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// Karst resolves an interrupted swap as Apache Kafka does. Each case is the state of a directory
// between two steps of the swap.
func TestSwapFilesAreFinishedOrUndone(t *testing.T) {
	whole := func(t *testing.T) (names map[string][]byte, out []byte) {
		disk := fixture.NewDisk(1)
		l := openTest(t, disk, with(compacting))
		putAll(t, l, fixture.KV{Key: "a", Value: "1"}, fixture.KV{Key: "a", Value: "2"})
		if err := makeCleanable(l); err != nil {
			t.Fatal(err)
		}
		putAll(t, l, fixture.KV{Key: "b", Value: "1"}, fixture.KV{Key: "a", Value: "3"})
		if err := makeCleanable(l); err != nil {
			t.Fatal(err)
		}
		putAll(t, l, fixture.KV{Key: "c", Value: "1"})
		mustClose(t, l)
		names = map[string][]byte{}
		for _, name := range logtest.ListFiles(t, disk) {
			p, err := files.ReadIfExists(disk, filepath.Join(fixture.PartitionDir, name))
			if err != nil {
				t.Fatal(err)
			}
			names[name] = p
		}
		l = openTest(t, disk, with(compacting), recoveryPointAt(5), func(o *Options) { o.HighWatermark = 5 })
		cleanLogAt(t, l, fixture.BaseTime)
		out, err := files.ReadIfExists(disk, filepath.Join(fixture.PartitionDir, files.SegmentName(0)+files.SuffixLog))
		if err != nil {
			t.Fatal(err)
		}
		return names, out
	}
	base := files.SegmentName(0)
	for _, x := range []struct {
		name   string
		names  []string // they contain the output; the index files are empty
		remove []string
		want   []string
	}{
		{"cleaned only", []string{base + ".log.cleaned", base + ".index.cleaned"}, nil, []string{"0:a=1", "1:a=2", "2:b=1", "3:a=3", "4:c=1"}},
		{"indexes renamed", []string{base + ".log.cleaned", base + ".index.swap"}, nil, []string{"0:a=1", "1:a=2", "2:b=1", "3:a=3", "4:c=1"}},
		{"index swap alone", []string{base + ".timeindex.swap"}, nil, []string{"0:a=1", "1:a=2", "2:b=1", "3:a=3", "4:c=1"}},
		{"swap beside the old", []string{base + ".log.swap", base + ".index.swap"}, nil, []string{"2:b=1", "3:a=3", "4:c=1"}},
		{"some old ones gone", []string{base + ".log.swap"}, []string{base + ".log", base + ".index"}, []string{"2:b=1", "3:a=3", "4:c=1"}},
		{
			"all old ones gone",
			[]string{base + ".log.swap"},
			[]string{base + ".log", base + ".index", files.SegmentName(2) + ".log"},
			[]string{"2:b=1", "3:a=3", "4:c=1"},
		},
	} {
		t.Run(x.name, func(t *testing.T) {
			names, out := whole(t)
			disk := fixture.NewDisk(2)
			if err := disk.MkdirAll(fixture.PartitionDir, 0o755); err != nil {
				t.Fatal(err)
			}
			write := func(name string, p []byte) {
				f, err := disk.OpenFile(filepath.Join(fixture.PartitionDir, name), os.O_RDWR|os.O_CREATE, 0o644)
				if err == nil {
					_, err = f.WriteAt(p, 0)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			for name, p := range names {
				write(name, p)
			}
			for _, name := range x.names {
				if filepath.Ext(name[:len(name)-len(filepath.Ext(name))]) == ".log" {
					write(name, out)
				} else {
					write(name, nil)
				}
			}
			for _, name := range x.remove {
				if err := disk.Remove(filepath.Join(fixture.PartitionDir, name)); err != nil {
					t.Fatal(err)
				}
			}
			l := openTest(t, disk, with(compacting), recoveryPointAt(5), func(o *Options) { o.HighWatermark = 5 })
			wantSeen(t, l, x.want...)
			if err := checkNoLeftovers(disk); err != nil {
				t.Error(err)
			}
		})
	}
}
