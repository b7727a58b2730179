package repair

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// maxReported limits how many partitions a status or a backup lists, and how many ranges of each.
const maxReported = 20

// LostObject describes an object that is needed, but missing or corrupt.
type LostObject struct {
	Object archive.ObjectKey
	Topic  string
	archive.OffsetRange
	// Backup is the backup that needs the object, or the zero name if the cluster's archive does.
	Backup metadata.ObjectName
	// Failure is the reason why a replica that may have the records has not uploaded them.
	Failure error
	// KeyMissing indicates that the object exists, but is encrypted with a key that is not in
	// karst.store.key.
	KeyMissing bool
}

func (l LostObject) live() bool { return l.Backup == metadata.ObjectName{} }

// within reports whether the loss is in the cluster's archive, and affects offsets that the archive
// still had when p was the partition's pointer.
func (l LostObject) within(p metadata.ArchivePointer) bool {
	return l.live() && p.Exists() && l.End > p.Start
}

// state is what the passes have found.
type state struct {
	claim metadata.StoreOwnership // the ownership claim at the last full check; zero if there was none
	// found has all known losses, and lost has those that a pass has failed to repair.
	found, lost []LostObject
	lineage     archive.GenerationLineage // the cluster's lineage
	// good is the newest complete backup in that lineage without a loss; an earlier owner may have
	// made it. written is a backup that was made since the running pass began.
	good, written    archive.BackupHeader
	checked, sampled time.Time
	err              error // of the last pass
}

// RecordBackup records a new complete backup.
func (a *Checker) RecordBackup(h archive.BackupHeader) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.good, a.mu.written = h, h
}

// IsArchiveVerifiedIntact reports whether the store was checked under the claim in im, no report
// awaits confirmation, and the cluster's archive has no loss.
func (a *Checker) IsArchiveVerifiedIntact(im *metadata.Image) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.isUpToDateLocked(im) && !slices.ContainsFunc(a.mu.found, LostObject.live)
}

func (a *Checker) isUpToDateLocked(im *metadata.Image) bool {
	invalidates := func(q *request) bool { return q != nil && q.invalidates }
	claim := metadata.ArchivesOf(im).Ownership()
	return claim.State == metadata.OwnershipHeld && a.mu.claim == claim && !invalidates(a.mu.next) && !invalidates(a.mu.running)
}

// ProtectedBackups returns the backups that may be the newest good one, and so must not expire: the
// one that is known to be good, and the later ones that no pass has covered. heads are the headers
// of the store's backups, oldest first.
func (a *Checker) ProtectedBackups(im *metadata.Image, heads []archive.BackupHeader) map[metadata.ObjectName]bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	spared, knows := map[metadata.ObjectName]bool{}, a.isUpToDateLocked(im)
	for _, h := range slices.Backward(heads) {
		spared[h.Name] = !h.Partial && (!knows || !a.mu.lineage.ExcludesBackup(h))
		if knows && h.Name == a.mu.good.Name {
			break
		}
	}
	for _, l := range a.mu.lost {
		delete(spared, l.Backup)
	}
	return spared
}

// IncompleteBackupReasons returns why a new backup must not be reported as complete: it needs an
// object that is lost, or the store could not be checked.
func (a *Checker) IncompleteBackupReasons(p *archive.Backup) (notes []kctlmsg.Note) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.claim != metadata.ArchivesOf(p.Image).Ownership() {
		reason := cmp.Or(a.mu.err, errors.New("the check has not finished yet"))
		return []kctlmsg.Note{{Text: "cannot determine whether any objects are missing from the object store: " +
			reason.Error()}}
	}
	needed := slices.DeleteFunc(slices.Clone(a.mu.found), func(l LostObject) bool {
		return !l.within(p.ArchivePointer(l.Object.Partition))
	})
	all := describe(needed)
	for _, l := range all[:min(len(all), maxReported)] {
		notes = append(notes, l.Note)
	}
	return notes
}

// FillBackupStatus sets the fields of a status that report the last good backup and the losses.
func (a *Checker) FillBackupStatus(im *metadata.Image, s *kctlmsg.BackupStatus) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s.LastGoodMs = 0
	if !a.isUpToDateLocked(im) {
		s.LastGoodMs = -1
	} else if a.mu.good.Cluster == im.ClusterID() {
		s.LastGoodMs = a.mu.good.TimeMillis
	}
	if s.LastGoodMs > 0 {
		s.LastGood = archive.FormatObjectName(a.mu.good.Name)
	}
	s.CheckedMs, s.SampledMs = max(0, a.mu.checked.UnixMilli()), max(0, a.mu.sampled.UnixMilli())
	if a.mu.err != nil {
		s.CheckError, s.StoreEmptied = a.mu.err.Error(), errors.Is(a.mu.err, errStoreEmptied)
	}
	var live, old []LostObject
	backups := map[metadata.ObjectName]bool{}
	for _, l := range a.mu.lost {
		id := l.Object.Partition
		if !l.live() {
			old, backups[l.Backup] = append(old, l), true
		} else if l.within(metadata.ArchivesOf(im).Pointer(id.Topic, id.Partition)) {
			live = append(live, l)
		}
	}
	inLive, inOld := describe(live), describe(old)
	s.LostPartitions, s.CorruptBackups = len(inLive), len(backups)
	s.Lost = slices.Concat(inLive[:min(len(inLive), maxReported)], inOld[:min(len(inOld), maxReported)])
}

// describe returns one entry for each partition and backup, with newer backups first. The losses of
// each are in the order of their offsets.
func describe(losses []LostObject) (all []kctlmsg.ArchiveLoss) {
	type where struct {
		backup metadata.ObjectName
		id     metadata.PartitionID
	}
	groups := map[where][]LostObject{}
	for _, l := range losses {
		at := where{l.Backup, l.Object.Partition}
		groups[at] = append(groups[at], l)
	}
	for _, at := range slices.SortedFunc(maps.Keys(groups), func(a, b where) int {
		return cmp.Or(b.backup.Compare(a.backup.ArchiveVersion), cmp.Compare(a.backup.Random, b.backup.Random), a.id.Compare(b.id))
	}) {
		all = append(all, describeGroup(groups[at]))
	}
	return all
}

func describeGroup(losses []LostObject) (d kctlmsg.ArchiveLoss) {
	first := losses[0]
	if !first.live() {
		d.Backup = archive.FormatObjectName(first.Backup)
	}
	if first.Object.Kind == archive.KindBackup {
		d.Text = first.Object.String() + " is corrupt"
		return d
	}
	var ranges []archive.OffsetRange
	for _, l := range losses {
		ranges = archive.AppendOffsetRange(ranges, l.OffsetRange)
	}
	var texts []string
	for _, r := range ranges[:min(len(ranges), maxReported)] {
		texts = append(texts, r.String())
	}
	if len(ranges) > maxReported {
		texts = append(texts, fmt.Sprintf("and %d more ranges", len(ranges)-maxReported))
	}
	objects := first.Object.String() + " is"
	if len(losses) > 1 {
		objects = fmt.Sprintf("%s and %d more objects are", first.Object, len(losses)-1)
	}
	d.Topic, d.Partition, d.End = first.Topic, first.Object.Partition.Partition, ranges[len(ranges)-1].End
	d.Text = fmt.Sprintf("%s-%d is missing offsets %s: %s missing or corrupt",
		d.Topic, d.Partition, strings.Join(texts, ", "), objects)
	if d.KeyMissing = slices.ContainsFunc(losses, func(l LostObject) bool { return l.KeyMissing }); d.KeyMissing {
		d.Text += ", or encrypted with a key that is not in karst.store.key"
	}
	if first.Failure != nil {
		d.RepairFailed, d.Text = true, d.Text+", and could not be uploaded again: "+first.Failure.Error()
	}
	return d
}
