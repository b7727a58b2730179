package gc

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// faultFreeWorld returns a world without faults. It has two backups, and objects that only the first
// backup still needs.
func faultFreeWorld(t *testing.T) (w *world, first, second *archive.Backup) {
	w = newWorld(t, 1)
	w.faults = false
	backUp := func() *archive.Backup {
		w.uploadSome()
		p := w.newBackup()
		p.ExpiresMillis = w.now + retention
		w.write(p)
		return p
	}
	first = backUp()
	w.now += retention / 2
	second = backUp()
	w.now += retention / 2
	return w, first, second
}

func (w *world) uploadSome() {
	for range 20 {
		w.beginUpload()
		for len(w.uploads) > 0 {
			w.continueUpload()
		}
	}
}

func (w *world) names() []string { return slices.Sorted(maps.Keys(w.objects)) }

// Garbage collection deletes nothing if it cannot read a backup or confirm the owner.
func TestGCDeletesNothingIfBackupOrOwnerCannotBeConfirmed(t *testing.T) {
	for name, c := range map[string]struct {
		uncertainty func(w *world, second *archive.Backup)
		wantText    string
	}{
		"another owner": {func(w *world, _ *archive.Backup) {
			w.objects[archive.OwnerKey] = archive.StoreOwner{Cluster: w.newID(), Generation: 1}.Encode()
		}, "belongs to cluster"},
		"no owner": {
			func(w *world, _ *archive.Backup) { delete(w.objects, archive.OwnerKey) },
			"no record of which cluster owns it",
		},
		"a released claim": {func(w *world, _ *archive.Backup) {
			w.must(w.apply(metadata.ReleaseStoreOwnership{}))
		}, "kctl store claim"},
		"a restore": {func(w *world, _ *archive.Backup) {
			w.must(w.apply(metadata.AlterRestore{Restore: metadata.Restore{ID: "r"}}))
		}, "a restore is in progress"},
		"a point under another key": {func(w *world, second *archive.Backup) {
			w.unreadable[archive.BackupKey(second.Name)] = objstore.ErrWrongEncryptionKey
		}, "is readable or is deleted"},
		"a point whose body is damaged": {func(w *world, second *archive.Backup) {
			w.objects[archive.BackupKey(second.Name)][archive.BackupHeaderBytes+20]++
		}, "is readable or is deleted"},
		"a point of a rival": {func(w *world, _ *archive.Backup) {
			p := w.newBackup()
			p.Cluster = w.newID()
			w.land(p)
		}, "also uses this object store"},
		"disks restored from a snapshot": {func(w *world, _ *archive.Backup) {
			w.im = w.history[2]
		}, "newer than this cluster's metadata"},
	} {
		t.Run(name, func(t *testing.T) {
			w, _, second := faultFreeWorld(t)
			c.uncertainty(w, second)
			w.collector.o.WriteInterim = func(context.Context) error { return nil }
			if err := w.collect(); err == nil || !strings.Contains(err.Error(), c.wantText) || len(w.removed) > 0 {
				t.Errorf("the sweep deleted %v with the error %v, want nothing and %q", w.removed, err, c.wantText)
			}
		})
	}
}

func TestGCFreesSpaceEvenIfInterimBackupCannotBeWritten(t *testing.T) {
	w, first, _ := faultFreeWorld(t)
	w.collector.o.WriteInterim = func(context.Context) error { return errUnavailable }
	if err := w.collect(); !errors.Is(err, errUnavailable) || len(w.removed) < 2 || w.removed[0] != archive.BackupKey(first.Name) {
		t.Errorf("the sweep deleted %v with the error %v, want the first point and its objects", w.removed, err)
	}
}

func TestGCReadsNoCatalogOfAnIdlePartition(t *testing.T) {
	w, _, _ := faultFreeWorld(t)
	w.must(w.collect())
	w.must(w.collect())
	for _, name := range w.names() {
		if strings.HasSuffix(name, ".catalog") {
			w.unreadable[name] = errUnavailable
		}
	}
	w.must(w.collect())
}

func TestGCReadsEachBackupHeaderOnce(t *testing.T) {
	w, _, _ := faultFreeWorld(t)
	var between []string
	for range 5 {
		p := w.newBackup()
		p.ExpiresMillis = w.now + retention
		w.write(p)
		w.uploadSome()
		between = append(between, archive.BackupKey(p.Name))
	}
	w.must(w.collect())
	for _, key := range between[:len(between)-1] {
		w.unreadable[key] = errUnavailable
	}
	w.must(w.collect())
}

func TestGCWritesNothingToAnUnusedStore(t *testing.T) {
	w := newWorld(t, 1)
	w.faults = false
	before := w.names()
	w.must(w.collect())
	if !slices.Equal(w.names(), before) {
		t.Errorf("the store has %v", w.names())
	}
}

// The last interim backup of a generation may be the only record of topics that the next generation
// does not have.
func TestLastInterimBackupOfAGenerationIsKept(t *testing.T) {
	w := newWorld(t, 1)
	w.faults = false
	last := w.newBackup()
	last.Interim, last.Partial, last.ExpiresMillis = true, true, w.now+retention
	w.write(last)
	w.takeOver()
	for _, c := range []struct {
		later int64
		stays bool
	}{{retention - 1, true}, {1, false}} {
		w.now += c.later
		w.must(w.collect())
		if (w.objects[archive.BackupKey(last.Name)] != nil) != c.stays {
			t.Errorf("%d ms before its expiry, the store has %v", last.ExpiresMillis-w.now, w.names())
		}
	}
}

func TestDelete(t *testing.T) {
	w, _, second := faultFreeWorld(t)
	w.operator = true
	ctx, key := context.Background(), archive.BackupKey(second.Name)
	q := kctlmsg.DeleteBackupRequest{Backup: archive.FormatObjectName(second.Name), DryRun: true}
	if p, err := w.collector.DeleteBackup(ctx, q); err != nil || p.TimeMs != second.TimeMillis || len(w.removed) > 0 {
		t.Fatalf("a dry run gave %+v, %v and deleted %v", p, err, w.removed)
	}
	q.DryRun, w.unreadable[key] = false, objstore.ErrCorrupt
	if p, err := w.collector.DeleteBackup(ctx, q); err != nil || p.Error == "" || !slices.Equal(w.removed, []string{key}) {
		t.Fatalf("deleting a damaged point gave %+v, %v and deleted %v", p, err, w.removed)
	}
	clear(w.unreadable)
	for _, name := range []string{q.Backup, "", "../owner"} {
		_, err := w.collector.DeleteBackup(ctx, kctlmsg.DeleteBackupRequest{Backup: name})
		if !errors.As(err, new(*archive.NotFoundError)) {
			t.Errorf("deleting %q gave %v", name, err)
		}
	}
}

func TestGCKeepsObjectsOfBackupWhosePUTFailed(t *testing.T) {
	w, _, _ := faultFreeWorld(t)
	late := w.newBackup()
	w.collector.RecordUnconfirmedBackup(late)
	for _, p := range w.stored() {
		w.remove([]string{archive.BackupKey(p.Name)})
	}
	w.deleteTopic()
	w.must(w.collect())
	w.land(late)
}

// The leaders report their offsets to a deposed controller after its successor has written a
// backup.
func TestGCKeepsObjectsOfLaterBackupWithOlderPointers(t *testing.T) {
	w := newWorld(t, 1)
	w.faults = false
	earlier := w.newBackup()
	w.uploadSome()
	later := w.newBackup()
	w.write(later)
	w.uploadSome()
	id, _ := w.anyPartition()
	earlier.Ranges = []archive.BackupRange{{PartitionID: id, Pointer: w.pointer(id)}}
	w.land(earlier)
	w.must(w.collect())
	if len(w.removed) == 0 {
		t.Error("the sweep deleted nothing")
	}
	w.checkBackup(later)
}
