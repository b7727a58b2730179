package archive_test

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func (s *testCluster) dropTopic(topic string) {
	s.T.Helper()
	_, err := s.Admin.DeleteTopic(s.Ctx(), topic)
	s.Must(err)
	s.Client.PurgeTopicsFromProducing(topic) // it would insist on the old topic id
	s.AwaitLatestMetadata()
}

func (s *testCluster) dropBelow(topic string, partition int32, offset int64) {
	s.T.Helper()
	var below kadm.Offsets
	below.AddOffset(topic, partition, offset, -1)
	deleted, err := s.Admin.DeleteRecords(s.Ctx(), below)
	s.Must(errors.Join(err, deleted.Error()))
}

func TestRestoreBringsBackADeletedTopic(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3, restorable()...)
	s.CreateTopic("orders", 3, "max.message.bytes=5000", "retention.ms=-1")
	s.fill("orders", 0, 0, 60)
	s.fill("orders", 1, 0, 10)
	s.dropBelow("orders", 0, 27) // inside a batch and a data object
	s.dropBelow("orders", 1, 10)
	s.commitOffset("billing", "orders", 41)
	s.commitOffset("ahead", "orders", 1000)
	old, savedBackup := s.idOf("orders"), s.createCompleteBackup()
	s.fill("orders", 0, 60, 65)
	s.wantRestoreRejected(kctlmsg.RestoreRequest{Topic: "orders"}, "--as")
	s.dropTopic("orders")
	s.createCompleteBackup()

	plan, err := s.startRestore(kctlmsg.RestoreRequest{Topic: "orders", DryRun: true})
	s.Must(err)
	if plan.Backup.Name != savedBackup.Name || len(plan.Topics) != 1 || s.detailOf("orders").Err == nil {
		t.Fatalf("the dry run has made the topic, or not gone back to %s: %+v", savedBackup.Name, plan)
	}
	s.restore(kctlmsg.RestoreRequest{Topic: "orders"})
	s.wantRestoreRejected(kctlmsg.RestoreRequest{Topic: "orders"}, "created by the last restore")
	s.ReconnectClients() // the old client keeps the old id
	if s.idOf("orders") == old || len(s.detailOf("orders").Partitions[2].Replicas) != 3 {
		t.Errorf("the topic has its old id, or too few replicas: %+v", s.detailOf("orders"))
	}
	size, age := s.settingOf("orders", "max.message.bytes"), s.settingOf("orders", "retention.ms")
	if size != "5000" || age != "-1" {
		t.Errorf("max.message.bytes=%s retention.ms=%s", size, age)
	}
	s.checkFilled("orders", 0, 27, 60)
	s.wantOffset("billing", "orders", 41)
	end := s.offset("orders", 0, logEnd)
	s.wantOffset("ahead", "orders", end)
	if start, end := s.offset("orders", 1, logStart), s.offset("orders", 1, logEnd); start != 10 || end != 10 {
		t.Errorf("the emptied partition has the offsets %d to %d, want 10 to 10", start, end)
	}

	// The restored topic accepts writes, and is backed up again.
	s.fill("orders", 1, 10, 70)
	s.fill("orders", 2, 0, 60)
	s.createCompleteBackup()
	s.restoreAcrossAnElection(kctlmsg.RestoreRequest{Topic: "orders", As: "again"})
	s.checkFilled("again", 0, 27, 60)
	s.checkFilled("again", 1, 10, 70)
	s.checkFilled("again", 2, 0, 60)
	s.wantOffset("billing", "again", 41)
}

// restoreAcrossAnElection stops the controller when each partition has ingested one data object.
// There are as many partitions as brokers, so the controller leads one of them.
func (s *testCluster) restoreAcrossAnElection(q kctlmsg.RestoreRequest) {
	s.T.Helper()
	hold := make(chan struct{})
	var first sync.Map // data object by partition
	s.s3.SetFaultFunc(func(r objstoretest.Request) (f objstoretest.Fault) {
		if r.Op == objstore.OpGet && strings.HasSuffix(r.Name, ".piece") {
			if dataObject, _ := first.LoadOrStore(path.Dir(r.Name), r.Name); dataObject != r.Name {
				f.Hold = hold
			}
		}
		return f
	})
	plan, err := s.startRestore(q)
	s.Must(err)
	for p := range int32(len(s.Brokers)) {
		s.Eventually(func() error {
			if s.offset(q.As, p, logEnd) == 0 {
				return errors.New("nothing is copied")
			}
			return nil
		})
	}
	s.controller().Stop()
	close(hold)
	s.restoreEnds(plan.ID, kctlmsg.RestoreDone)
}

// The subtests share a broker, which runs one restore at a time.
func TestRestoreOfATopic(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, restorable(testcluster.WithSettings("log.cleaner.backoff.ms=20"))...)
	for _, c := range []struct {
		name string
		run  func(*testCluster)
	}{
		{"refusals", restoreRejectsInvalidRequests},
		{"at and exact", restoreAtATime},
		{"created again", restoreNamesTheOlderTopic},
		{"transactions", restoreEndsTransactions},
		{"live producer", restoreDropsProducerState},
		{"groups in use", restoreLeavesMembersAlone},
		{"share group", restoreSharedOffsets},
		{"compacted", restoreCompacted},
		{"tiered", restoreTiered},
		{"nothing is deleted meanwhile", restoreSuspendsRetention},
		{"damage", restoreNamesTheBadObject},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(s.with(t)) })
	}
}

func restoreRejectsInvalidRequests(s *testCluster) {
	s.wantRestoreRejected(kctlmsg.RestoreRequest{Topic: "t"}, "contains no backups")
	s.CreateTopic("plain", 1, "karst.backup=false")
	s.createCompleteBackup()
	for words, q := range map[string]kctlmsg.RestoreRequest{
		"no backup contains topic plain": {Topic: "plain", As: "x"},
		"no backup at or before 1970":    {Topic: "plain", As: "x", AtMs: 1},
		"backup \"nope\" not found":      {Topic: "plain", As: "x", Backup: "nope"},
		"a cluster without topics":       {},
		"internal topic":                 {Topic: "plain", As: metadata.OffsetsTopic},
		"--from is read-only":            {TakeOver: true, From: "file:///elsewhere"},
		"karst.store.endpoint":           {From: "http://127.0.0.1:1/bucket"},
		"karst.store.access.key":         {From: "s3://key:secret@bucket/prefix"},
	} {
		s.wantRestoreRejected(q, words)
	}
	nowhere := filepath.Join(s.T.TempDir(), "typo")
	_, err := s.startRestore(kctlmsg.RestoreRequest{Topic: "plain", As: "x", From: "file://" + nowhere})
	if _, made := os.Stat(nowhere); err == nil || made == nil {
		s.T.Errorf("--from with a directory that does not exist: %v; made it: %v", err, made == nil)
	}
}

func restoreAtATime(s *testCluster) {
	s.CreateTopic("timed", 1)
	write := func(value string, at time.Time) {
		s.Must(s.Client.ProduceSync(s.Ctx(), &kgo.Record{Topic: "timed", Value: []byte(value), Timestamp: at}).FirstErr())
	}
	write("a", time.Now().Add(30*time.Minute)) // from a producer with a wrong clock
	write("b", time.Now())
	at := s.createCompleteBackup().TimeMs
	write("c", time.UnixMilli(at))
	write("d", time.UnixMilli(at+1))
	write("e", time.UnixMilli(at))
	s.wantRestoreRejected(kctlmsg.RestoreRequest{Topic: "timed", As: "x", AtMs: at, Exact: true}, "kctl backup create")
	s.createCompleteBackup()

	s.restore(kctlmsg.RestoreRequest{Topic: "timed", As: "timed-at", AtMs: at})
	s.wantValues("timed-at", "a", "b")
	plan := s.restore(kctlmsg.RestoreRequest{Topic: "timed", As: "timed-exact", AtMs: at, Exact: true})
	s.wantNote(plan.Notes, "a transaction may be incomplete")
	s.wantValues("timed-exact", "a", "b", "c")
}

// A client has recreated the deleted topic, and backups have continued since.
func restoreNamesTheOlderTopic(s *testCluster) {
	s.CreateTopic("twice", 1)
	s.Produce("twice", 0, "older")
	s.createCompleteBackup()
	s.Produce("twice", 0, "old")
	last := s.createCompleteBackup()
	s.dropTopic("twice")
	s.CreateTopic("twice", 1)
	for range 3 { // so that the last backup of the old topic is not 1, 2 or 4 before the newest
		s.createCompleteBackup()
	}

	q := kctlmsg.RestoreRequest{Topic: "twice", As: "twice-2", DryRun: true}
	plan, err := s.startRestore(q)
	s.Must(err)
	s.wantNote(plan.Notes, "--point "+last.Name)
	s.wantNote(plan.Notes, humanize.Timestamp(last.TimeMs)) // a time in whole seconds chooses an older backup
	q.Backup, q.DryRun = last.Name, false
	if notes := fmt.Sprint(s.restore(q).Notes); strings.Contains(notes, "re-created") {
		s.T.Errorf("the notes of the old topic are %s", notes)
	}
	s.wantValues("twice-2", "older", "old")
}

func restoreEndsTransactions(s *testCluster) {
	s.CreateTopic("txn", 1)
	s.Produce("txn", 0, "before")
	s.leaveOpen("txn", "undecided", 1)
	s.leaveOpen("txn", "decided", 1)
	s.Produce("txn", 0, "after")
	s.decideCommit(s.createCompleteBackup().Name, "decided")

	s.restore(kctlmsg.RestoreRequest{Topic: "txn", As: "txn-2"})
	s.wantValues("txn-2", "before", "decided", "after")
	s.wantOffset("decided", "txn-2", 1)
	s.wantOffset("undecided", "txn-2", -1)
}

// A producer's first batch in the restored topic has the same producer id and sequence number as a
// batch in the backup.
func restoreDropsProducerState(s *testCluster) {
	s.CreateTopic("ids", 1)
	s.createCompleteBackup()
	s.restore(kctlmsg.RestoreRequest{Topic: "ids", As: "ids-0"}) // advances the counter, if no other restore has
	recent := s.NewClient()
	write := func(topic, value string) {
		for _, c := range []*kgo.Client{s.Client, recent} {
			s.Must(c.ProduceSync(s.Ctx(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
		}
	}
	s.Must(recent.ProduceSync(s.Ctx(), &kgo.Record{Topic: "ids-0", Value: []byte("old")}).FirstErr())
	write("ids", "old")
	s.createCompleteBackup()
	s.restore(kctlmsg.RestoreRequest{Topic: "ids", As: "ids-1"})
	if end := s.offset("ids-1", 0, -1); end != 2 {
		s.T.Errorf("the restored topic ends at %d, so it has got a marker", end)
	}
	write("ids-1", "new")
	s.wantValues("ids-1", "old", "old", "new", "new")
	s.restore(kctlmsg.RestoreRequest{Topic: "ids-0", As: "ids-2"})
	write("ids-2", "new")
	s.wantValues("ids-2", "old", "new", "new")
}

func restoreLeavesMembersAlone(s *testCluster) {
	s.CreateTopic("read", 1)
	s.Produce("read", 0, "a", "b")
	s.commitOffset("busy", "read", 1)
	s.createCompleteBackup()
	member := s.NewClient(kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("read"), kgo.DisableAutoCommit())
	s.Must(member.PollRecords(s.Ctx(), 1).Err0())

	s.wantNote(s.restore(kctlmsg.RestoreRequest{Topic: "read", As: "read-2"}).Notes, `"busy" has active members`)
	s.wantOffset("busy", "read-2", -1)
	s.wantOffset("busy", "read", 1)
}

func restoreSharedOffsets(s *testCluster) {
	s.CreateTopic("jobs", 1)
	s.Produce("jobs", 0, "done")
	s.consumeInShareGroup("workers", "jobs", 1)
	s.Produce("jobs", 0, "waiting")
	s.createCompleteBackup()

	s.restore(kctlmsg.RestoreRequest{Topic: "jobs", As: "jobs-2"})
	if got := s.consumeInShareGroup("workers", "jobs-2", 1); !slices.Equal(got, []string{"waiting"}) {
		s.T.Errorf("the share group goes on with %q", got)
	}
}

func restoreCompacted(s *testCluster) {
	s.CreateTopic("table", 1, "cleanup.policy=compact", "segment.ms=20", "min.cleanable.dirty.ratio=0.01",
		"delete.retention.ms=1")
	put := func(key string, value []byte) {
		s.Must(s.Client.ProduceSync(s.Ctx(), &kgo.Record{Topic: "table", Key: []byte(key), Value: value}).FirstErr())
	}
	put("deleted", []byte("x"))
	put("kept", []byte("1"))
	s.awaitArchived("table", 0, 2)
	put("deleted", nil)
	n := 0
	s.Eventually(func() error {
		n++
		put("counter", []byte(strconv.Itoa(n)))
		if first := s.Records("table", 0, 2); string(first[0].Key) != "kept" || string(first[1].Key) != "counter" {
			return errors.New("the tombstone is not compacted away")
		}
		return nil
	})
	put("end", []byte("."))
	s.AlterConfigs("table", "delete.retention.ms=86400000") // so that the restored topic keeps a tombstone for its consumer
	s.createCompleteBackup()

	s.restore(kctlmsg.RestoreRequest{Topic: "table", As: "table-2"})
	from := map[string]map[int32]kgo.Offset{"table-2": {0: kgo.NewOffset().AtStart()}}
	table, reader := map[string]string{}, s.NewClient(kgo.ConsumePartitions(from))
	for ctx := s.Ctx(); table["end"] == ""; s.Must(ctx.Err()) {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			table[string(r.Key)] = string(r.Value)
			if r.Value == nil {
				delete(table, string(r.Key))
			}
		})
	}
	if got, want := fmt.Sprint(table), fmt.Sprintf("map[counter:%d end:. kept:1]", n); got != want {
		s.T.Errorf("the restored table is %s, want %s", got, want)
	}
}

func restoreTiered(s *testCluster) {
	s.CreateTopic("cold", 1, tiered, keepsNone)
	s.CreateTopic("only-cold", 1, tiered, keepsNone, "karst.backup=false")
	for _, topic := range []string{"cold", "only-cold"} {
		s.fill(topic, 0, 0, 50)
		s.awaitTiered(topic, 0, 50)
	}
	s.createCompleteBackup()

	s.wantRestoreRejected(kctlmsg.RestoreRequest{Topic: "only-cold", As: "x"}, "--partial")
	s.restore(kctlmsg.RestoreRequest{Topic: "only-cold", As: "only-cold-2", Partial: true})
	s.checkFilled("only-cold-2", 0, 0, 50)
	s.restore(kctlmsg.RestoreRequest{Topic: "cold", As: "cold-2"})
	s.dropTopic("cold")
	s.Produce("cold-2", 0, "new")
	s.awaitTiered("cold-2", 0, s.offset("cold-2", 0, logEnd))
	s.checkFilled("cold-2", 0, 0, 50)
}

func restoreSuspendsRetention(s *testCluster) {
	s.CreateTopic("short", 2)
	s.fill("short", 0, 0, 30)
	s.fill("short", 1, 0, 30)
	s.editBackup(s.createCompleteBackup().Name, func(*metadata.Image) []metadata.Command {
		topic := metadata.Resource{Type: metadata.ResourceTopic, Name: "short"}
		return []metadata.Command{metadata.SetConfigs{Resource: topic, Set: testcluster.ParseSettings("retention.ms=1")}}
	})
	release := s.blockReads(s.idOf("short"), 1, 0)
	q := kctlmsg.RestoreRequest{Topic: "short", As: "short-2"}
	plan, err := s.startRestore(q)
	s.Must(err)
	r := s.awaitRestore("one partition", func(r kctlmsg.RestoreStatus) bool {
		return r.ID == plan.ID && r.Ingesting == 1 && r.LeftBytes > 0
	})
	if r.LeftBytes >= r.Bytes || r.Bytes != plan.Topics[0].CopyBytes {
		s.T.Errorf("with one of two partitions copied, the status is %+v", r)
	}
	s.AlterConfigs("short-2", "retention.ms=1") // without the backup's age
	s.awaitRetention()
	s.checkFilled("short-2", 0, 0, 30)
	err = s.NewClient().ProduceSync(s.Ctx(), &kgo.Record{Topic: "short-2"}).FirstErr()
	if !errors.Is(err, kerr.PolicyViolation) {
		s.T.Errorf("a write during the restore: %v", err)
	}
	s.wantRestoreRejected(kctlmsg.RestoreRequest{Topic: "short", As: "other"}, "is in progress")
	if again, err := s.startRestore(q); err != nil || again.ID != plan.ID || !again.Resumed {
		s.T.Errorf("the same request again: %+v, %v", again, err)
	}
	release()
	s.restoreEnds(plan.ID, kctlmsg.RestoreDone)
	s.awaitOffset("short-2", 0, logStart, s.offset("short-2", 0, logEnd))
}

func restoreNamesTheBadObject(s *testCluster) {
	s.CreateTopic("frail", 1)
	s.fill("frail", 0, 0, 10)
	s.commitOffset("frail", "frail", 1)
	s.createCompleteBackup()
	dataObject := s.dataObjectsOf(s.idOf("frail"), 0)[0]
	whole, err := s.store.Get(s.Ctx(), dataObject)
	s.Must(err)
	flipped := slices.Clone(whole)
	flipped[100] ^= 1
	q := kctlmsg.RestoreRequest{Topic: "frail", As: "frail-2"}
	fails := func() string {
		plan, err := s.startRestore(q)
		s.Must(err)
		s.wantNote(s.restoreEnds(plan.ID, kctlmsg.RestoreFailed).Errors, dataObject)
		return plan.ID
	}

	s.Must(s.store.Put(s.Ctx(), dataObject, objstore.BytesBody(flipped)))
	cancelled, err := callController(s, kctlmsg.CancelRestore, kctlmsg.CancelRestoreRequest{ID: fails()})
	s.Must(err)
	if !slices.Equal(cancelled.Topics, []string{"frail-2"}) {
		s.T.Errorf("the cancelled restore has deleted %v", cancelled.Topics)
	}
	s.Eventually(func() error {
		if s.detailOf("frail-2").Err == nil {
			return errors.New("the cancelled restore has left its topic")
		}
		return nil
	})
	s.Must(s.store.Delete(s.Ctx(), dataObject))
	id := fails()

	// A store outage does not fail the restore, which resumes after the repair.
	s.Must(s.store.Put(s.Ctx(), dataObject, objstore.BytesBody(whole)))
	s.s3.SetFaultFunc(func(r objstoretest.Request) (f objstoretest.Fault) {
		if strings.HasSuffix(r.Name, dataObject) {
			f.Err = objstoretest.ErrUnavailable
		}
		return f
	})
	_, err = s.startRestore(q)
	s.Must(err)
	s.awaitRestore("the outage", func(r kctlmsg.RestoreStatus) bool {
		return r.State == kctlmsg.RestoreRunning && len(r.Errors) > 0
	})
	s.s3.SetFaultFunc(nil)
	s.restoreEnds(id, kctlmsg.RestoreDone)
	s.checkFilled("frail-2", 0, 0, 10)

	// The loss of group offsets must not prevent the records from being restored.
	groups := s.idOf(metadata.OffsetsTopic)
	s.Must(s.store.Delete(s.Ctx(), slices.Concat(s.dataObjectsOf(groups, 0), s.dataObjectsOf(groups, 1))...))
	q.As, dataObject = "frail-3", "--resume --partial"
	fails()
	q.Partial = true
	s.wantNote(s.restore(q).Notes, "groups may be restored with older offsets")
	s.checkFilled("frail-3", 0, 0, 10)
}
