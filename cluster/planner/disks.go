package planner

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/protocol/private"
)

// Log is a replica in one of a broker's log directories.
type Log struct {
	Topic string
	Index int32
	Dir   string
	Bytes int64
}

type loadedDisk struct {
	private.Disk
	open string // a directory that takes logs; empty for none
	logs int64  // their bytes
}

func (d *loadedDisk) share(bytes int64) float64 { return float64(bytes) / float64(d.Total) }

// SpreadOverDisks evens out the disks of one broker, and returns the logs that move, each with its
// new directory. Cordoned directories get none, and no disk is filled beyond the ceiling.
//
// Evenness goes by the logs and not by the used space, which counts a moved log twice for a while.
func SpreadOverDisks(dirs []private.Directory, cordoned []string, logs []Log) (moved []Log) {
	var disks []*loadedDisk
	diskOf := map[string]*loadedDisk{}
	for _, disk := range private.Disks(dirs) {
		d := &loadedDisk{Disk: disk}
		disks = append(disks, d)
		for _, path := range d.Paths {
			diskOf[path] = d
			if d.open == "" && !slices.Contains(cordoned, path) {
				d.open = path
			}
		}
	}
	logs = slices.DeleteFunc(slices.Clone(logs), func(l Log) bool { return diskOf[l.Dir] == nil || l.Bytes == 0 })
	slices.SortStableFunc(logs, func(a, b Log) int { return cmp.Compare(b.Bytes, a.Bytes) })
	for _, l := range logs {
		diskOf[l.Dir].logs += l.Bytes
	}
	for _, l := range logs {
		slices.SortStableFunc(disks, func(a, b *loadedDisk) int { return cmp.Compare(a.Used(), b.Used()) })
		from := diskOf[l.Dir]
		if i := slices.IndexFunc(disks, func(to *loadedDisk) bool { return to.relieves(from, l.Bytes) }); i >= 0 {
			to := disks[i]
			from.logs, from.Usable = from.logs-l.Bytes, from.Usable+l.Bytes
			to.logs, to.Usable = to.logs+l.Bytes, to.Usable-l.Bytes
			l.Dir = to.open
			moved = append(moved, l)
		}
	}
	return moved
}

// relieves reports whether d should take a log from another disk.
func (d *loadedDisk) relieves(from *loadedDisk, bytes int64) bool {
	if d == from || d.open == "" || d.Used()+d.share(bytes) > ceiling {
		return false
	}
	return from.Used() > ceiling || from.share(from.logs)-d.share(d.logs) > 2*margin &&
		d.share(d.logs+bytes) <= from.share(from.logs-bytes)+margin
}
