package storage

import (
	"os"
	"path/filepath"
	"testing"
)

// What Apache Kafka makes of an interrupted swap, Karst does too: a directory as it is left between the steps.
func TestSwapFilesAreFinishedOrUndone(t *testing.T) {
	whole := func(t *testing.T) (files map[string][]byte, out []byte) {
		disk := newDisk(1)
		l := openTest(t, disk, with(compacting))
		putAll(t, l, kv{"a", "1"}, kv{"a", "2"})
		if err := settleLog(l); err != nil {
			t.Fatal(err)
		}
		putAll(t, l, kv{"b", "1"}, kv{"a", "3"})
		if err := settleLog(l); err != nil {
			t.Fatal(err)
		}
		putAll(t, l, kv{"c", "1"})
		mustClose(t, l)
		files = map[string][]byte{}
		for _, name := range listed(t, disk) {
			p, err := readWhole(disk, join(testDir, name))
			if err != nil {
				t.Fatal(err)
			}
			files[name] = p
		}
		l = openTest(t, disk, with(compacting), point(5), func(o *Options) { o.HighWatermark = 5 })
		cleanLogAt(t, l, t0)
		out, err := readWhole(disk, join(testDir, segmentName(0)+suffixLog))
		if err != nil {
			t.Fatal(err)
		}
		return files, out
	}
	base := segmentName(0)
	for _, x := range []struct {
		name   string
		files  []string // with the output as content; those that end in index are empty
		remove []string
		want   []string
	}{
		{"cleaned only", []string{base + ".log.cleaned", base + ".index.cleaned"}, nil, []string{"0:a=1", "1:a=2", "2:b=1", "3:a=3", "4:c=1"}},
		{"indexes renamed", []string{base + ".log.cleaned", base + ".index.swap"}, nil, []string{"0:a=1", "1:a=2", "2:b=1", "3:a=3", "4:c=1"}},
		{"index swap alone", []string{base + ".timeindex.swap"}, nil, []string{"0:a=1", "1:a=2", "2:b=1", "3:a=3", "4:c=1"}},
		{"swap beside the old", []string{base + ".log.swap", base + ".index.swap"}, nil, []string{"2:b=1", "3:a=3", "4:c=1"}},
		{"some old ones gone", []string{base + ".log.swap"}, []string{base + ".log", base + ".index"}, []string{"2:b=1", "3:a=3", "4:c=1"}},
		{"all old ones gone", []string{base + ".log.swap"}, []string{base + ".log", base + ".index", segmentName(2) + ".log"}, []string{"2:b=1", "3:a=3", "4:c=1"}},
	} {
		t.Run(x.name, func(t *testing.T) {
			files, out := whole(t)
			disk := newDisk(2)
			if err := disk.MkdirAll(testDir, 0o755); err != nil {
				t.Fatal(err)
			}
			write := func(name string, p []byte) {
				f, err := disk.OpenFile(join(testDir, name), os.O_RDWR|os.O_CREATE, 0o644)
				if err == nil {
					_, err = f.WriteAt(p, 0)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			for name, p := range files {
				write(name, p)
			}
			for _, name := range x.files {
				if filepath.Ext(name[:len(name)-len(filepath.Ext(name))]) == ".log" {
					write(name, out)
				} else {
					write(name, nil)
				}
			}
			for _, name := range x.remove {
				if err := disk.Remove(join(testDir, name)); err != nil {
					t.Fatal(err)
				}
			}
			l := openTest(t, disk, with(compacting), point(5), func(o *Options) { o.HighWatermark = 5 })
			wantSeen(t, l, x.want...)
			if err := leftovers(disk); err != nil {
				t.Error(err)
			}
		})
	}
}
