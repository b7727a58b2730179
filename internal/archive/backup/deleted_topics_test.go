package backup

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestDeletedTopicBackupIsRetainedAcrossControllers(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		upload := func(end int64) {
			r.must(errors.Join(r.brokers[3].UploadToOffsets(r.t.Context(), []archive.UploadTarget{{PartitionID: data, End: end}})...))
		}
		upload(100)
		time.Sleep(time.Minute) // garbage collection writes an interim backup
		upload(1000)
		before := r.image()
		topic, _ := before.TopicByID(data.Topic)
		observe := func() {
			for _, b := range r.brokers {
				b.o.Deleted.Observe(before.Index()+1, before, topic)
			}
		}
		r.store.SetFault(objstoretest.Fault{Err: objstore.ErrDenied}, objstore.OpPut)
		observe()
		r.apply(metadata.DeleteTopic{ID: data.Topic})
		time.Sleep(time.Minute)
		r.elect(2)
		r.store.SetFaultFunc(nil)
		time.Sleep(9 * time.Minute)
		catalog := archive.CatalogKey(data, metadata.ArchivesOf(before).Pointer(data.Topic, 0).Catalog)
		heads := r.backups()
		if len(heads) != 1 || !heads[0].Deletion || r.store.RawObject(catalog) == nil {
			r.t.Fatalf("the points are %+v, and the store has %v", heads, r.store.ObjectNames())
		}
		q := kctlmsg.DeleteBackupRequest{Backup: archive.FormatObjectName(heads[0].Name), DryRun: true}
		plan, err := r.controller().Delete(r.t.Context(), q)
		if !slices.ContainsFunc(plan.Lagging, func(n kctlmsg.Note) bool { return n.Topic == "t" }) {
			r.t.Errorf("the plan to delete the point is %+v, %v", plan, err)
		}
		time.Sleep(3 * time.Minute)
		observe() // as a replay of the metadata log does
		if names := r.store.ObjectNames(); len(r.backups()) > 0 || strings.Contains(strings.Join(names, " "), "topics/") {
			r.t.Errorf("after the retention, the store has %v", r.store.ObjectNames())
		}
	}, "karst.backup", "false", "karst.backup.retention.ms", "600000", "karst.store.sweep.interval.ms", "30000")
}

func TestPendingTopicDeletionSurvivesRestartUntilRemoved(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "deleted")
	open := func(want int) *PendingTopicDeletions {
		l, err := OpenPendingTopicDeletions(dir, time.Now)
		if err != nil || len(l.list()) != want {
			t.Fatalf("the list is %+v, %v", l.list(), err)
		}
		return l
	}
	l := open(0)
	l.add(deletedTopic{7, 1234, metadata.EmptyImage()})
	if err := l.save(); err != nil {
		t.Fatal(err)
	}
	l = open(1)
	l.forget(l.list()[0])
	open(0)
}
