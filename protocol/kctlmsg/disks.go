package kctlmsg

import "slices"

// Disk is a file system that holds log directories of one broker.
type Disk struct {
	Paths         []string // of the directories
	Total, Usable int64    // bytes
}

// Used is the used share, from 0 to 1.
func (d Disk) Used() float64 { return 1 - float64(d.Usable)/float64(d.Total) }

// GroupDirsByDisk groups the log directories of one broker by their file system. Each directory
// reports the space of its whole file system, so any sum or check of disk space must use this
// grouping. Directories that are offline, or whose size is unknown, are left out.
//
// Apache Kafka does not identify the file system. Two directories are then assumed to share one if
// they report the same size, and free space that differs by at most 1 % of it, since they are not
// measured at the same moment. That errs on the safe side: two identical disks that are equally
// full seem smaller than they are, and neither hides the other.
func GroupDirsByDisk(dirs []LogDir) (disks []Disk) {
	var first []LogDir // the first directory of each disk
	for _, d := range dirs {
		if d.Error != "" || d.Total <= 0 || d.Usable < 0 {
			continue
		}
		i := slices.IndexFunc(first, d.sharesDisk)
		if i < 0 {
			i, first, disks = len(disks), append(first, d), append(disks, Disk{Total: d.Total, Usable: d.Usable})
		}
		disks[i].Paths, disks[i].Usable = append(disks[i].Paths, d.Path), min(disks[i].Usable, d.Usable)
	}
	return disks
}

func (d LogDir) sharesDisk(other LogDir) bool {
	if d.Device != "" && other.Device != "" {
		return d.Device == other.Device
	}
	return d.Total == other.Total && max(d.Usable-other.Usable, other.Usable-d.Usable) <= d.Total/100
}
