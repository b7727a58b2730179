package gc

import (
	"flag"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
)

var seeds = flag.Int("seeds", 60, "how many worlds the model runs")

// This test runs the real garbage collection, metadata and ownership code in a simulated world, in
// which all other events happen at random, even between the collector's requests. No object that a
// backup, a restore or the cluster needs may ever be missing. Once the events stop, two collections
// must leave no other object.
func TestGCDeletesNoLiveObjectAndLeavesNoGarbage(t *testing.T) {
	removed := 0
	for seed := range *seeds {
		w := newWorld(t, uint64(seed))
		for range 500 {
			w.step()
		}
		removed += len(w.removed)
		w.stopFaults()
		w.checkNoGarbage()
	}
	if removed < 10**seeds {
		t.Errorf("only %d objects were deleted under faults, so the model proves little", removed)
	}
}

func (w *world) stopFaults() {
	w.faults = false
	w.settle()
	w.landLate()
	w.finishBackup()
	for len(w.uploads) > 0 {
		w.continueUpload()
	}
	if w.restored != "" {
		w.restore()
	}
	for _, id := range w.partitions(w.im) { // as a leader does after a failed upload
		w.must(w.apply(w.commitOf(id, w.pointer(id))))
	}
	for _, p := range w.backups {
		w.now = max(w.now, p.ExpiresMillis)
	}
	for range 2 {
		w.now += interval
		w.must(w.collect())
	}
}

// checkDeletion checks a DELETE when it is sent.
func (w *world) checkDeletion(names []string) {
	var complete string
	for _, p := range w.stored() {
		if !p.Partial && !w.doomed[archive.BackupKey(p.Name)] {
			complete = archive.BackupKey(p.Name)
		}
	}
	for _, name := range names {
		p := w.backups[name]
		switch {
		case name == w.restored:
			w.failf("%s is deleted during its restore", name)
		case p == nil || w.operator:
		case p.NeverExpires():
			w.failf("the sweep deletes %s, which is kept", name)
		case name == complete && len(w.doomedComplete(p)) == 0:
			w.failf("the sweep deletes %s, the newest complete point", name)
		}
	}
}

// doomedComplete returns the newer complete backups that an operator's delayed DELETE is about to
// remove.
func (w *world) doomedComplete(than *archive.Backup) []*archive.Backup {
	var newer []*archive.Backup
	for key, p := range w.backups {
		if !p.Partial && w.doomed[key] && archive.CompareBackups(p.BackupHeader, than.BackupHeader) > 0 {
			newer = append(newer, p)
		}
	}
	return newer
}

func (w *world) remove(names []string) {
	for _, name := range names {
		delete(w.objects, name)
	}
	w.removed = append(w.removed, names...)
	for _, name := range foreign {
		if w.objects[name] == nil {
			w.failf("%s is not Karst's, and was deleted", name)
		}
	}
	for _, p := range w.stored() {
		w.checkBackup(p)
	}
	if a := metadata.ArchivesOf(w.im); a.Ownership().State == metadata.OwnershipHeld {
		for id, pointer := range a.Pointers() {
			w.checkWhole("the cluster", id, pointer)
		}
	}
}

func (w *world) checkBackup(p *archive.Backup) {
	for id, pointer := range p.ArchivePointers() {
		w.checkWhole(archive.BackupKey(p.Name), id, pointer)
	}
}

func (w *world) listed(id metadata.PartitionID, p metadata.ArchivePointer) (keys []string) {
	if !p.Exists() {
		return nil
	}
	keys = []string{archive.CatalogKey(id, p.Catalog)}
	for _, obj := range w.dataObjects[keys[0]] {
		keys = append(keys, archive.DataObjectKey(id, obj.Name))
	}
	return keys
}

func (w *world) checkWhole(who string, id metadata.PartitionID, p metadata.ArchivePointer) {
	for _, key := range w.listed(id, p) {
		if w.objects[key] == nil {
			w.failf("%s lacks %s", who, key)
		}
	}
}

func (w *world) checkNoGarbage() {
	left, ordinary := maps.Clone(w.objects), 0
	all := w.stored()
	for _, p := range all {
		ofGeneration := func(o *archive.Backup) bool { return o.Name.Generation == p.Name.Generation }
		isEarlier := func(o *archive.Backup) bool { return archive.CompareBackups(o.BackupHeader, p.BackupHeader) < 0 }
		earlier := slices.DeleteFunc(slices.Clone(all), func(o *archive.Backup) bool { return !isEarlier(o) })
		// A generation's first backup is kept until it expires, as long as earlier generations have
		// backups.
		adopts := p.Interim && len(earlier) > 0 && !slices.ContainsFunc(earlier, ofGeneration)
		if !p.NeverExpires() && !adopts {
			ordinary++
		}
		for id, pointer := range p.ArchivePointers() {
			for _, key := range w.listed(id, pointer) {
				delete(left, key)
			}
		}
	}
	for key := range left {
		if strings.HasPrefix(key, archive.TopicsPrefix) && !slices.Contains(foreign, key) {
			w.failf("%s is garbage", key)
		}
	}
	if ordinary > 2 {
		w.failf("%d points are left, but only the newest complete and an interim one may outlast their time", ordinary)
	}
}
