package placement

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ReplicaLog is a replica in one of a broker's log directories.
type ReplicaLog struct {
	Topic string
	Index int32
	Dir   string
	Bytes int64
}

type loadedDisk struct {
	kctlmsg.Disk
	openDir  string // a directory that accepts logs; empty if there is none
	logBytes int64  // the total size of the disk's logs
}

func (d *loadedDisk) fraction(bytes int64) float64 { return float64(bytes) / float64(d.Total) }

// SpreadOverDisks balances the disks of one broker, and returns the logs to move, each with its new
// directory. Cordoned directories get no logs, and no disk is filled beyond usageCeiling.
//
// The balance is based on the logs' sizes and not on the used space, which counts a moved log twice
// for a while.
func SpreadOverDisks(dirs []kctlmsg.LogDir, cordoned []string, logs []ReplicaLog) (moved []ReplicaLog) {
	var disks []*loadedDisk
	diskOf := map[string]*loadedDisk{}
	for _, disk := range kctlmsg.GroupDirsByDisk(dirs) {
		d := &loadedDisk{Disk: disk}
		disks = append(disks, d)
		for _, path := range d.Paths {
			diskOf[path] = d
			if d.openDir == "" && !slices.Contains(cordoned, path) {
				d.openDir = path
			}
		}
	}
	logs = slices.DeleteFunc(slices.Clone(logs), func(l ReplicaLog) bool { return diskOf[l.Dir] == nil || l.Bytes == 0 })
	slices.SortStableFunc(logs, func(a, b ReplicaLog) int { return cmp.Compare(b.Bytes, a.Bytes) })
	for _, l := range logs {
		diskOf[l.Dir].logBytes += l.Bytes
	}
	for _, l := range logs {
		slices.SortStableFunc(disks, func(a, b *loadedDisk) int { return cmp.Compare(a.Used(), b.Used()) })
		from := diskOf[l.Dir]
		if i := slices.IndexFunc(disks, func(to *loadedDisk) bool { return to.shouldTake(from, l.Bytes) }); i >= 0 {
			to := disks[i]
			from.logBytes, from.Usable = from.logBytes-l.Bytes, from.Usable+l.Bytes
			to.logBytes, to.Usable = to.logBytes+l.Bytes, to.Usable-l.Bytes
			l.Dir = to.openDir
			moved = append(moved, l)
		}
	}
	return moved
}

// shouldTake reports whether d should take a log of the given size from another disk.
func (d *loadedDisk) shouldTake(from *loadedDisk, bytes int64) bool {
	if d == from || d.openDir == "" || d.Used()+d.fraction(bytes) > usageCeiling {
		return false
	}
	return from.Used() > usageCeiling || from.fraction(from.logBytes)-d.fraction(d.logBytes) > 2*usageMargin &&
		d.fraction(d.logBytes+bytes) <= from.fraction(from.logBytes-bytes)+usageMargin
}

// EffectiveDiskUsage returns Broker.Capacity and Broker.Used for a broker with these log
// directories.
//
// A plan chooses brokers, and a broker spreads new logs evenly over its directories, regardless of
// their free space. So a broker has room only until its first disk is full, and an empty disk does
// not make up for a full one. Each disk is scaled to what the whole broker would be if all its
// directories were like that one, and the worst disk represents the broker: the fullest if any is
// above usageCeiling, else the one with the least room.
func EffectiveDiskUsage(dirs []kctlmsg.LogDir) (capacity, used int64) {
	disks, all := kctlmsg.GroupDirsByDisk(dirs), 0
	if len(disks) == 0 {
		return 0, 0
	}
	for _, d := range disks {
		all += len(d.Paths)
	}
	scaled := func(d kctlmsg.Disk, bytes int64) int64 { return bytes * int64(all) / int64(len(d.Paths)) }
	room := func(d kctlmsg.Disk) float64 { return (usageCeiling - d.Used()) * float64(scaled(d, d.Total)) }
	worst := slices.MaxFunc(disks, func(a, b kctlmsg.Disk) int { return cmp.Compare(a.Used(), b.Used()) })
	if worst.Used() <= usageCeiling {
		worst = slices.MinFunc(disks, func(a, b kctlmsg.Disk) int { return cmp.Compare(room(a), room(b)) })
	}
	return scaled(worst, worst.Total), scaled(worst, worst.Total-worst.Usable)
}
