package planner

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/protocol/private"
)

// EffectiveDiskUsage returns Capacity and Used of a broker with these log directories.
//
// A plan chooses brokers, and a broker spreads new logs evenly over its directories, whatever their
// space. So a broker has room until its first disk is full, and an empty disk does not make up for
// a full one. Each disk is scaled to what the whole broker would be if all its directories were
// like that one, and the worst one stands for the broker: the fullest if any is above the ceiling,
// else the one with the least room.
func EffectiveDiskUsage(dirs []private.LogDir) (capacity, used int64) {
	disks, all := private.Disks(dirs), 0
	if len(disks) == 0 {
		return 0, 0
	}
	for _, d := range disks {
		all += len(d.Paths)
	}
	scaled := func(d private.Disk, bytes int64) int64 { return bytes * int64(all) / int64(len(d.Paths)) }
	room := func(d private.Disk) float64 { return (usageCeiling - d.Used()) * float64(scaled(d, d.Total)) }
	worst := slices.MaxFunc(disks, func(a, b private.Disk) int { return cmp.Compare(a.Used(), b.Used()) })
	if worst.Used() <= usageCeiling {
		worst = slices.MinFunc(disks, func(a, b private.Disk) int { return cmp.Compare(room(a), room(b)) })
	}
	return scaled(worst, worst.Total), scaled(worst, worst.Total-worst.Usable)
}
