package health

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	diskTargetUsage = 0.80 // the used fraction that the advice aims for
	diskSpareUsage  = 0.70 // a disk below this can accept more partitions
)

// freeSpaceFix is the advice for a full disk if no command is known to free enough.
const freeSpaceFix = "add disk space, or lower retention.ms or retention.bytes (`kctl topic list` shows topic " +
	"sizes). To delete records now, run `kctl topic trim TOPIC --before TIME --yes`. Internal and " +
	"cleanup.policy=compact topics shrink only by compaction, after min.compaction.lag.ms. Also check the disk for " +
	"non-Karst files"

// LowSpaceDisk is a disk that is full or nearly full. Support bundles encode it as JSON, so its
// keys must not change.
type LowSpaceDisk struct {
	Broker int32
	kctlmsg.Disk
	Shortfall int64                 `json:"Lacks"` // the bytes that must be freed before producers can write
	Largest   []kctlmsg.LogSegments // of the largest topics that retention.bytes would shrink
}

// LowSpaceDisks lists the disks for which the checks will advise how to free space.
func LowSpaceDisks(s *Snapshot, checks []Check) (out []LowSpaceDisk) {
	if !slices.ContainsFunc(checks, func(c Check) bool { return isAboutDiskSpace(c.ID) }) {
		return nil
	}
	for _, m := range s.RegisteredBrokers() {
		for _, disk := range kctlmsg.GroupDirsByDisk(m.Node.Dirs) {
			d := LowSpaceDisk{Broker: m.ID, Disk: disk}
			for _, dir := range m.Node.Dirs {
				if slices.Contains(d.Paths, dir.Path) {
					d.Shortfall = max(d.Shortfall, dir.Lacks)
				}
			}
			if d.Shortfall > 0 || d.Used() > diskWarning {
				out = append(out, d)
			}
		}
	}
	return out
}

func isAboutDiskSpace(id string) bool { return id == "dir-full" || id == "disk-filling" }

// withSpaceAdvice sets the fix of a finding about a directory's free space. The fix begins with a
// command that frees enough, if one is known: a rebalance if another disk has space, and only
// otherwise a deletion. But a shorter default retention that is not yet in effect comes first,
// because it is the likely cause. Deleting stray logs is advised before deleting any record that is
// still served, and so is deleting other programs' files if they fill the disk.
func withSpaceAdvice(s *Snapshot, f Finding, broker int32, path string) Finding {
	otherFiles := otherFilesFix(s.Nodes[broker].Dirs, path)
	f.Fix = cmp.Or(otherFiles, freeSpaceFix)
	disk := LowSpaceDisk{Broker: broker, Paths: []string{path}} // its logs are unknown unless it is found below
	for _, d := range s.LowSpace {
		if d.Broker == broker && slices.Contains(d.Paths, path) {
			disk = d
		}
	}
	prune, topics := s.pruneAdvice(disk)
	if names, fixes := s.shorterDefaults(); len(names) > 0 {
		f.Evidence += "; the brokers have different values for " + strings.Join(names, " and ") + ", so the value " +
			"that retains the most data is in effect"
		f.Fix, f.Names = prune+strings.Join(fixes, ". Also ")+". Or "+f.Fix, append(f.Names, clusterResource(true))
	} else if due := disk.bytesDueForDeletion(); due > disk.bytesToFree() && due > 0 {
		f.Fix = "wait for the next retention check, which runs every five minutes by default; retention.bytes " +
			"should then free " + humanize.Size(due) + " on this disk. If the space is not freed, " + prune + f.Fix
	} else if hasSpaceElsewhere(s, broker, path, disk.minUsefulMoveSize()) {
		f.Fix = "run `kctl partition rebalance --yes` to move partitions to disks with more free space. Or " + prune + f.Fix
	} else if advice, shrunk := disk.deletionAdvice(); advice != "" {
		f.Fix, topics = prune+advice+". Or "+f.Fix, append(topics, shrunk...)
		if otherFiles != "" { // the records are not the cause, so their deletion comes last
			f.Fix = prune + otherFiles + ". Or " + advice
		}
	} else {
		f.Fix = prune + f.Fix
	}
	for _, name := range topics {
		f.Names = append(f.Names, Resource{acl.Topic, name, true})
	}
	return f
}

// otherFilesFix returns the advice for a disk on which the broker's logs account for less than a
// tenth of the used space, as on a laptop. It returns "" for other disks.
func otherFilesFix(dirs []kctlmsg.LogDir, path string) string {
	disks := kctlmsg.GroupDirsByDisk(dirs)
	i := slices.IndexFunc(disks, func(d kctlmsg.Disk) bool { return slices.Contains(d.Paths, path) })
	if i < 0 {
		return ""
	}
	var logs, reserve int64
	for _, d := range dirs {
		if !slices.Contains(disks[i].Paths, d.Path) {
			continue
		}
		if d.LogBytes == nil {
			return ""
		}
		logs, reserve = logs+*d.LogBytes+d.StrayBytes, d.Reserve
	}
	if logs >= (disks[i].Total-disks[i].Usable)/10 {
		return ""
	}
	return fmt.Sprintf("add disk space, or remove the other files that fill this disk: the broker's partition "+
		"logs use only %s. The disk has %s free, and writes are rejected when less than %s is free; to lower this "+
		"threshold, reduce the broker setting karst.disk.reserve",
		humanize.Size(logs), humanize.Size(disks[i].Usable), humanize.Size(reserve))
}

// bytesDueForDeletion returns the bytes that the current retention.bytes will free. A follower
// deletes them only after its leader has.
func (d LowSpaceDisk) bytesDueForDeletion() (n int64) {
	for _, l := range d.Largest {
		n += l.BytesFreedByDeletion(-1, l.RetentionBytes)
	}
	return n
}

// minUsefulMoveSize returns the size of the log that another disk must be able to accept for moving
// logs to free enough space, or 0 if that is unknown.
func (d LowSpaceDisk) minUsefulMoveSize() int64 {
	var sizes []int64
	for _, l := range d.Largest {
		sizes = append(sizes, l.BytesFreedByDeletion(math.MaxInt64, -1))
	}
	var moved int64
	for _, size := range slices.Sorted(slices.Values(sizes)) {
		if moved += size; moved > d.Shortfall {
			return size
		}
	}
	return 0
}

// hasSpaceElsewhere reports whether a log of the given size fits on another disk of the broker, or
// on another broker that does not already host all of this broker's partitions.
func hasSpaceElsewhere(s *Snapshot, broker int32, path string, logBytes int64) bool {
	disks, others := s.fileSystems()
	at := slices.IndexFunc(disks, func(d Disk) bool {
		return d.Broker == broker && (d.Path == path || slices.Contains(others[d], path))
	})
	return at >= 0 && slices.ContainsFunc(disks, func(d Disk) bool {
		if d.UsedFraction() > min(diskSpareUsage, disks[at].UsedFraction()-(diskTargetUsage-diskSpareUsage),
			diskTargetUsage-float64(logBytes)/float64(d.Total)) {
			return false
		}
		return d.Broker == broker || slices.ContainsFunc(s.Topics, func(t Topic) bool {
			return !t.Internal && slices.ContainsFunc(t.Partitions, func(p Partition) bool {
				return slices.Contains(p.Replicas, broker) && !slices.Contains(p.Replicas, d.Broker)
			})
		})
	})
}

// bytesAbove returns the number of used bytes above the given fraction of the disk.
func (d LowSpaceDisk) bytesAbove(share float64) int64 {
	return int64((d.Used() - share) * float64(d.Total))
}

// bytesToFree returns how many bytes must be freed for the disk to accept writes again or, if it
// still accepts writes, for the warning to end.
func (d LowSpaceDisk) bytesToFree() int64 { return cmp.Or(d.Shortfall, d.bytesAbove(diskWarning)) }

// deletionAdvice recommends the smallest deletion that solves the problem, with some headroom if
// possible. It never recommends a deletion that would not be enough.
func (d LowSpaceDisk) deletionAdvice() (advice string, topics []string) {
	if len(d.Largest) == 0 {
		return "", nil
	}
	least := d.bytesToFree()
	for _, wanted := range []int64{max(d.bytesAbove(diskTargetUsage), least+d.Total/20), 2 * least, least} {
		if keep, freed, topics := d.retentionThatFrees(wanted); freed > 0 {
			return fmt.Sprintf( // a follower frees less if its leader's segments end elsewhere
				"run `%s` to free up to %s on this disk. This deletes the oldest records, whether consumed or not, "+
					"and keeps %s per partition",
				lowerRetentionCommand(topics, keep), humanize.Size(freed), humanize.Size(keep)), topics
		}
	}
	var freed int64
	var ends []string
	for _, l := range d.Largest {
		if l.Topic == d.Largest[0].Topic && len(l.Ends) > 0 && freed <= max(d.Shortfall, d.bytesAbove(diskTargetUsage)) {
			freed += l.BytesFreedByDeletion(math.MaxInt64, -1)
			ends = append(ends, fmt.Sprint(l.Partition, ":", l.Ends[len(l.Ends)-1]))
		}
	}
	if d.Shortfall == 0 || freed <= d.Shortfall {
		return "", nil
	}
	return "run " +
		humanize.Command("`kctl topic trim %s --before-offset %s --yes`", d.Largest[0].Topic,
			humanize.ShellQuote(strings.Join(ends, ","))) +
		" to free " + humanize.Size(freed) + " on this disk. This deletes ALL records of " +
		humanize.Count(len(ends), "partition") + ", whether consumed or not; the segments are too large for " +
		"retention.bytes to help", []string{d.Largest[0].Topic}
}

// retentionThatFrees finds approximately the highest retention.bytes that frees more than the
// wanted bytes, and the topics on which to set it. freed is 0 if there is no such value.
func (d LowSpaceDisk) retentionThatFrees(wanted int64) (keep, freed int64, topics []string) {
	const unit = 64 << 10
	for keep = d.Total / unit * unit; keep > 0; keep = keep / unit * 7 / 8 * unit {
		freed, topics = 0, nil
		for _, l := range d.Largest {
			if n := l.BytesFreedByDeletion(-1, keep); n > 0 && (l.RetentionBytes < 0 || l.RetentionBytes > keep) {
				freed, topics = freed+n, slices.Compact(append(topics, l.Topic))
			}
		}
		if freed > wanted {
			return keep, freed, topics
		}
	}
	return 0, 0, nil
}

// lowerRetentionCommand is like humanize.Command for several topics, whose names need no quotes.
func lowerRetentionCommand(topics []string, keep int64) string {
	names, flags := strings.Join(topics, " "), fmt.Sprintf("-c retention.bytes=%d --yes", keep)
	if strings.Contains(" "+names, " -") {
		return "kctl topic alter " + flags + " -- " + names
	}
	return "kctl topic alter " + names + " " + flags
}
