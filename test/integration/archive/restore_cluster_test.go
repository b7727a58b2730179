package archive_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// successor starts a new, empty cluster on the store of s.
func (s *testCluster) successor(n int, opts ...testcluster.Option) *testCluster {
	s.T.Helper()
	next := startClusterOn(s.T, s.where, n, opts...)
	next.s3 = s.s3
	return next
}

// loseCluster stops all brokers. Their data is in memory, so it is lost.
func (s *testCluster) loseCluster() {
	for _, b := range s.Brokers {
		b.Stop()
	}
}

// imageAt returns the metadata image in a backup.
func (s *testCluster) imageAt(p kctlmsg.Backup) *metadata.Image {
	s.T.Helper()
	name, _ := archive.ParseObjectName(p.Name)
	savedBackup, err := backupstore.Read(s.Ctx(), s.store, name)
	s.Must(err)
	return savedBackup.Image
}

func (s *testCluster) wantNoBackup() {
	s.T.Helper()
	s.Eventually(func() error {
		a, err := callController(s, kctlmsg.CreateBackup, kctlmsg.CreateBackupRequest{Ticket: "refused"})
		if a.Backup != nil {
			s.T.Fatalf("a cluster that does not own the store has made the backup %+v", a.Backup)
		} else if err == nil {
			return fmt.Errorf("the backup is not refused: %+v", a)
		}
		return nil
	})
}

func (s *testCluster) addUser(name, password string) {
	s.T.Helper()
	altered, err := s.Admin.AlterUserSCRAMs(s.Ctx(), nil,
		[]kadm.UpsertSCRAM{{User: name, Password: password, Mechanism: kadm.ScramSha256, Iterations: 4096}})
	s.Must(errors.Join(err, altered.Error()))
}

func TestTakeoverRestoresAWholeCluster(t *testing.T) {
	testkit.SlowParallel(t)
	old := startCluster(t, 1, restorable(testcluster.WithSettings("log.retention.hours=-1"))...)
	old.CreateTopic("hot", 2, "leader.replication.throttled.replicas=0:1")
	old.CreateTopic("cold", 1, tiered, keepsNone)
	old.CreateTopic("scratch", 1, "karst.backup=false")
	old.fill("cold", 0, 0, 100)
	old.awaitTiered("cold", 0, 100)
	old.Produce("hot", 0, "shared")
	old.consumeInShareGroup("workers", "hot", 1)
	old.Produce("hot", 0, "plain")
	old.leaveOpen("hot", "undecided", 1)
	old.leaveOpen("hot", "decided", 2)
	old.leaveOpen("cold", "cold-undecided", 1)
	old.commitOffset("billing", "cold", 70)
	old.AlterConfigs("", "log.segment.bytes=2000000", "message.max.bytes=1234")
	old.addUser("ann", "old")
	old.addUser("root", "old")
	savedBackup := old.createCompleteBackup()
	old.decideCommit(savedBackup.Name, "decided")
	old.editBackup(savedBackup.Name, func(*metadata.Image) []metadata.Command {
		return []metadata.Command{
			metadata.AlterSecurity{Put: []metadata.SecurityRecord{
				metadata.ACL{Type: 2, Name: "hot", Pattern: 3, Principal: "User:ann", Host: "*", Operation: 3, Permission: 3},
				metadata.Quota{Key: "producer_byte_rate", Value: 1e9, Entity: metadata.QuotaEntity{
					User: metadata.QuotaName{Scope: metadata.QuotaExact, Name: "ann"},
				}},
				metadata.DelegationToken{ID: "token", Owner: "User:ann", ExpiresMillis: 1 << 50, MaxMillis: 1 << 50},
			}},
			metadata.SetConfigs{
				Resource: metadata.Resource{Type: metadata.ResourceBroker, Name: "1"},
				Set:      testcluster.ParseSettings("message.max.bytes=99"),
			},
		}
	})
	before := old.imageAt(savedBackup)
	hot, cold := old.detailOf("hot"), old.idOf("cold")
	old.loseCluster()

	s := old.successor(3, restorable(testcluster.WithSettings("offsets.topic.num.partitions=3"))...)
	s.addUser("root", "new")
	s.AlterConfigs("", "message.max.bytes=4321")
	s.CreateTopic("early", 1)
	s.commitOffset("early", "early", 0)
	s.wantRestoreRejected(kctlmsg.RestoreRequest{TakeOver: true}, "such as early")
	s.dropTopic("early")
	plan := s.restore(kctlmsg.RestoreRequest{TakeOver: true})
	if plan.Users != 1 || plan.ACLs != 1 || plan.Quotas != 1 || plan.Tokens != 1 || plan.Topics[2].CopyBytes != 0 {
		t.Errorf("the plan is %+v", plan)
	}
	s.wantNote(plan.Notes, "scratch was not backed up")
	listed, err := backupstore.List(s.Ctx(), s.store)
	s.Must(err)
	if listed[len(listed)-1].Generation != 2 {
		t.Errorf("the new generation has no point: %+v", listed)
	}

	now := s.detailOf("hot")
	if now.ID != hot.ID || s.idOf("cold") != cold || now.Partitions[0].LeaderEpoch < hot.Partitions[0].LeaderEpoch+10_000 {
		t.Errorf("hot was %+v and is %+v", hot, now)
	}
	for name, want := range testcluster.ParseSettings("retention.ms=-1", "segment.bytes=2000000", "max.message.bytes=1234",
		"leader.replication.throttled.replicas=") {
		if got := s.settingOf("hot", name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
	s.wantOffset("billing", "cold", 70)
	s.wantOffset("decided", "hot", 2)
	s.wantOffset("undecided", "hot", -1)
	if got := s.consumeInShareGroup("workers", "hot", 1); got[0] != "plain" {
		t.Errorf("the share group goes on with %q", got)
	}
	s.Produce("cold", 0, "new")
	s.commitOffset("billing", "cold", 101)
	s.leaveOpen("scratch", "decided", 0) // the transactional id is free
	s.awaitTiered("cold", 0, s.offset("cold", 0, logEnd))
	after := s.imageAt(s.createCompleteBackup())
	wantAdded(t, before, after)
	s.loseCluster()

	third := old.successor(1, restorable()...)
	third.restore(kctlmsg.RestoreRequest{TakeOver: true})
	third.checkFilled("cold", 0, 0, 100)
	if got := third.Records("cold", 0, 101)[100]; string(got.Value) != "new" {
		t.Errorf("after the first cluster's records comes %q", got.Value)
	}
	third.wantValues("hot", "shared", "plain", "decided")
	third.wantOffset("billing", "cold", 101)
}

// wantAdded compares the image of a backup with that of the cluster into which it was restored.
func wantAdded(t *testing.T, before, after *metadata.Image) {
	was, is := before.Security(), after.Security()
	for c := range was.Users.All() {
		if now, ok := is.Users.Get(c); !ok || slices.Equal(now.Salt, c.Salt) != (c.User == "ann") {
			t.Errorf("the user %s: found %v, with the wrong password", c.User, ok)
		}
	}
	if got := fmt.Sprint(len(slices.Collect(is.ACLs.All())), is.Quotas.Len(), is.Tokens.Len()); got != "1 1 1" {
		t.Errorf("ACLs, quotas and tokens: %s", got)
	}
	all := after.Configs(metadata.Resource{Type: metadata.ResourceBroker})
	own := after.Configs(metadata.Resource{Type: metadata.ResourceBroker, Name: "1"})
	if _, open := after.Txn("undecided"); open || len(own) > 0 || all["message.max.bytes"] != "4321" {
		t.Errorf("an old transactional id (%v), broker 1's settings %v, all brokers' %v", open, own, all)
	}
	if groups, _ := after.Topic(metadata.OffsetsTopic); len(groups.Partitions) != 2 {
		t.Errorf("%s is not replaced: it has %d partitions", groups.Name, len(groups.Partitions))
	}
}

// The backup is older than the retention of its records and of its committed offsets.
func TestRestoreOfABackupOlderThanRetention(t *testing.T) {
	t.Parallel()
	const age = 30 * 24 * time.Hour
	old := startClusterOn(t, directory(t), 1, restorable()...)
	old.CreateTopic("t", 1, "retention.ms=3600000")
	old.fill("t", 0, 0, 30)
	old.commitOffset("g", "t", 20)
	old.createCompleteBackup()
	old.loseCluster()
	objects := old.list("")

	s := startClusterOn(t, nil, 1, testcluster.WithClock(func() time.Time { return time.Now().Add(age) }),
		testcluster.WithSettings("offsets.retention.check.interval.ms=20"))
	s.wantRestoreRejected(kctlmsg.RestoreRequest{}, "has no object store")
	s.wantNote(s.restore(kctlmsg.RestoreRequest{From: old.where["karst.store"]}).Notes, "added to retention.ms")
	if ms, _ := strconv.ParseInt(s.settingOf("t", "retention.ms"), 10, 64); ms < (age + time.Hour).Milliseconds() {
		t.Errorf("retention.ms is %d", ms)
	}
	s.awaitRetention()
	for _, probe := range []string{"a", "b", "c", "d"} { // each partition has expired a group without offsets
		s.commitOffset(probe, "t", 0)
		_, err := s.Admin.DeleteOffsets(s.Ctx(), probe, kadm.TopicsSet{"t": {0: {}}})
		s.Must(err)
	}
	s.Eventually(func() error {
		groups, err := s.Admin.ListGroups(s.Ctx())
		delete(groups, "g")
		if len(groups) > 0 {
			return fmt.Errorf("the groups %v have not expired", groups.Groups())
		}
		return err
	})
	s.checkFilled("t", 0, 0, 30)
	s.wantOffset("g", "t", 20)
	if now := old.list(""); !slices.Equal(now, objects) {
		t.Errorf("--from has changed the store from %v to %v", objects, now)
	}
}

func TestRestoreFromAnEncryptedStore(t *testing.T) {
	testkit.SlowParallel(t)
	sealed := func(where map[string]string, digit string) map[string]string {
		where = maps.Clone(where)
		where["karst.store.key"] = strings.Repeat(digit, 64)
		return where
	}
	old := startClusterOn(t, sealed(directory(t), "1"), 1, restorable()...)
	old.CreateTopic("t", 1, tiered, keepsNone)
	old.fill("t", 0, 0, 30)
	savedBackup := old.createCompleteBackup()
	old.loseCluster()

	wrong := startClusterOn(t, sealed(old.where, "2"), 1)
	wrong.wantRestoreRejected(kctlmsg.RestoreRequest{TakeOver: true}, savedBackup.Name+" cannot be read")
	wrong.wantRestoreRejected(kctlmsg.RestoreRequest{TakeOver: true}, "a key that is not in karst.store.key")
	s := old.successor(1, restorable()...)
	s.restore(kctlmsg.RestoreRequest{TakeOver: true})
	s.checkFilled("t", 0, 0, 30)
}

// A missing or corrupt object fails a restore with an error that names it. That includes the
// objects of a tiered topic, although a takeover does not copy them. Coordinators load restored
// groups after all other topics.
func TestTakeoverFailsOnAMissingDataObject(t *testing.T) {
	testkit.SlowParallel(t)
	old := startCluster(t, 1, restorable()...)
	dataObjects := map[string]string{}
	for topic, pairs := range map[string][]string{"cold": {tiered}, "hot": nil} {
		old.CreateTopic(topic, 1, pairs...)
		old.fill(topic, 0, 0, 1)
	}
	old.commitOffset("g", "hot", 1)
	old.createCompleteBackup()
	for _, topic := range []string{"cold", "hot"} {
		dataObjects[topic] = old.dataObjectsOf(old.idOf(topic), 0)[0]
	}
	old.loseCluster()

	s := old.successor(1, restorable()...)
	fails := func(topic string) (id string, repairObject func()) {
		whole, err := s.store.Get(s.Ctx(), dataObjects[topic])
		s.Must(errors.Join(err, s.store.Delete(s.Ctx(), dataObjects[topic])))
		plan, err := s.startRestore(kctlmsg.RestoreRequest{TakeOver: true})
		s.Must(err)
		s.wantNote(s.restoreEnds(plan.ID, kctlmsg.RestoreFailed).Errors, dataObjects[topic])
		return plan.ID, func() { s.Must(s.store.Put(s.Ctx(), dataObjects[topic], objstore.BytesBody(whole))) }
	}
	s.s3.SetFaultFunc(func(r objstoretest.Request) (f objstoretest.Fault) { // so it fails as the store's owner
		if strings.HasSuffix(r.Name, ".catalog") && !s.isTakenOver() {
			f.Err = objstoretest.ErrUnavailable
		}
		return f
	})
	id, repairObject := fails("cold")
	q := kmsg.NewPtrOffsetFetchRequest()
	q.Groups = []kmsg.OffsetFetchRequestGroup{{Group: "g", MemberEpoch: -1}}
	if a, err := q.RequestWith(s.Ctx(), s.Client.SeedBrokers()[0]); err != nil ||
		a.Groups[0].ErrorCode != kerr.CoordinatorLoadInProgress.Code {
		t.Errorf("the coordinator has loaded before the topics: %+v, %v", a, err)
	}
	_, err := callController(s, kctlmsg.CancelRestore, kctlmsg.CancelRestoreRequest{ID: id})
	s.Must(err)
	s.wantNoBackup() // it would be the newest, and empty
	_, err = callController(s, kctlmsg.ClaimStore, kctlmsg.ClaimStoreRequest{})
	if !strings.Contains(fmt.Sprint(err), "none of the topics") {
		t.Errorf("after a cancelled take-over, a claim gave %v", err)
	}
	found := health.ArchiveReports(s.describe("")).Findings(time.Now())
	_, err = callController(s, kctlmsg.CreateBackup, kctlmsg.CreateBackupRequest{Ticket: "cancelled"})
	for _, message := range []string{fmt.Sprint(found), fmt.Sprint(err)} {
		if !strings.Contains(message, "kctl backup restore --take-over") || strings.Contains(message, "recovered") {
			t.Errorf("after a cancelled take-over, the advice is %s", message)
		}
	}
	repairObject()
	s.restore(kctlmsg.RestoreRequest{Topic: "hot", As: "copy"})
	_, err = callController(s, kctlmsg.ClaimStore, kctlmsg.ClaimStoreRequest{})
	if !strings.Contains(fmt.Sprint(err), "none of the topics") {
		t.Fatalf("after a cancelled take-over and another restore, a claim gave %v", err)
	}
	s.dropTopic("copy")

	// The operator can continue without a topic that cannot be repaired.
	fails("hot")
	s.dropTopic("hot")
	s.wantNote(s.restore(kctlmsg.RestoreRequest{TakeOver: true}).Notes, "hot was deleted")
	s.checkFilled("cold", 0, 0, 1)
}

// isTakenOver reports whether the store is past its first generation.
func (s *testCluster) isTakenOver() bool {
	owner, err := storereader.ReadOwner(s.T.Context(), s.store)
	return err == nil && owner.Generation > 1
}

// The old cluster is still running, and has since deleted the records of the older backup. Its
// backups expire.
func TestTakeoverFromAnOlderBackupSurvivesGC(t *testing.T) {
	testkit.SlowParallel(t)
	old := startCluster(t, 1, restorable(testcluster.WithSettings("karst.backup.retention.ms=1"))...)
	old.CreateTopic("cold", 1, tiered, keepsNone)
	old.CreateTopic("hot", 1)
	old.fill("cold", 0, 0, 50)
	old.Produce("hot", 0, "early")
	first := old.createCompleteBackup()
	old.dropBelow("cold", 0, 50)
	old.fill("cold", 0, 50, 80)
	old.Produce("hot", 0, "late")
	old.createCompleteBackup()
	dataObjects := old.dataObjectsOf(old.idOf("cold"), 0)

	s := old.successor(1, restorable(testcluster.WithSettings("karst.store.sweep.interval.ms=20"),
		testcluster.WithSettings("karst.backup.retention.ms=2000"))...)
	release := s.blockReads(old.idOf("hot"), 0, 0)
	plan, err := s.startRestore(kctlmsg.RestoreRequest{TakeOver: true, Backup: first.Name})
	s.Must(err)
	s.awaitOwner()
	old.Produce("hot", 0, "fenced")
	old.wantNoBackup()
	release()
	s.restoreEnds(plan.ID, kctlmsg.RestoreDone)
	s.Produce("cold", 0, "new")
	s.createCompleteBackup()
	s.Eventually(func() error {
		if last := dataObjects[len(dataObjects)-1]; slices.Contains(s.list(archive.TopicsPrefix), last) {
			return fmt.Errorf("%s came after the restored point, and stays: %+v", last, s.describe("")[0].Backups)
		}
		return nil
	})
	s.checkFilled("cold", 0, 0, 50)
	s.wantValues("hot", "early")
}

func TestRestoreOfAClusterToAnExactTime(t *testing.T) {
	testkit.SlowParallel(t)
	old := startClusterOn(t, directory(t), 1, restorable()...)
	write := func(topic, value string, at int64) {
		r := &kgo.Record{Topic: topic, Value: []byte(value), Timestamp: time.UnixMilli(at)}
		old.Must(old.Client.ProduceSync(old.Ctx(), r).FirstErr())
	}
	old.CreateTopic("cold", 1, tiered, keepsNone)
	old.CreateTopic("gone", 1)
	old.Produce("cold", 0, "a")
	old.Produce("gone", 0, "a")
	at := old.createCompleteBackup().TimeMs
	old.CreateTopic("young", 1)
	for _, topic := range []string{"cold", "young"} {
		write(topic, "b", at)
		write(topic, "c", at+1)
	}
	old.dropTopic("gone")
	old.createCompleteBackup()
	old.loseCluster()

	s := old.successor(1, restorable()...)
	s.wantNote(s.restore(kctlmsg.RestoreRequest{TakeOver: true, AtMs: at, Exact: true}).Notes,
		"gone-0 is restored only to its state at")
	s.wantValues("cold", "a", "b")
	s.wantValues("gone", "a")
	s.wantValues("young", "b")
}
