package schemas_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// registerHistory registers schemas in two contexts, and returns those of the default one. The
// highest id is permanently deleted.
func (s *testCluster) registerHistory() (texts map[int32]string, highest int32) {
	texts = map[int32]string{}
	for _, name := range []string{"t", "soft", "hard"} {
		highest = s.register(name+"-value", "", avroRecord(name))
		texts[highest] = avroRecord(name)
	}
	s.register(":.test:t-value", "", avroRecord("in_context"))
	s.ok("DELETE", "/subjects/soft-value", "")
	s.ok("DELETE", "/subjects/hard-value", "")
	s.ok("DELETE", "/subjects/hard-value?permanent=true", "")
	delete(texts, highest)
	return texts, highest
}

// checkIDs checks the existing schema ids, and that new schemas get ids above highest.
func (s *testCluster) checkIDs(texts map[int32]string, highest int32) {
	s.T.Helper()
	s.wantSchemas(texts)
	if got := s.ok("GET", "/contexts/.test"+byID(1), ""); got != avroRecord("in_context") {
		s.T.Errorf("id 1 of the context is %s", got)
	}
	first, second := s.register("new", "", avroRecord("new")), s.register("newer", "", avroRecord("newer"))
	if first <= highest || second != first+1 || s.register("again", "", avroRecord("t")) != 1 {
		s.T.Errorf("new schemas get the ids %d and %d, and the old cluster gave out %d", first, second, highest)
	}
	s.wantProduce(s.NewClient(), &kgo.Record{Topic: "t", Value: framed(1)}, nil)
	s.wantProduce(s.NewClient(), &kgo.Record{Topic: "t", Value: framed(first)}, kerr.InvalidRecord)
}

// callUntilAccepted repeats one of Karst's own requests on a single-broker cluster until it is not
// rejected.
func callUntilAccepted[Q any, A interface{ AsFailure() kctlmsg.Failure }](s *testCluster, m kctlmsg.Method[Q, A], q Q) (a A) {
	s.T.Helper()
	s.Eventually(func() (err error) {
		a, err = m.Call(s.Ctx(), s.Client.SeedBrokers()[0], q)
		return errors.Join(err, a.AsFailure().Err())
	})
	return a
}

// mirror returns once the mirrored registry gives the same responses as the source.
func (s *testCluster) mirror(old *testCluster) {
	s.T.Helper()
	callUntilAccepted(s, kctlmsg.CreateMirror, kctlmsg.CreateMirrorRequest{
		Name: "old", Settings: map[string]string{"bootstrap.servers": old.Addresses()[0]},
	})
	s.Eventually(func() error {
		const all = "/schemas?deleted=true&subjectPrefix=:*:"
		return testkit.ErrorUnless(s.ok("GET", all, "") == old.ok("GET", all, ""), "the copy differs")
	})
}

// failBackAsStandby makes a failed cluster a mirror of its successor. Its broker has read a schema
// that the successor never received, and must drop that schema when the log is truncated.
func (s *testCluster) failBackAsStandby(successor *testCluster, lost int32) {
	s.T.Helper()
	s.ok("GET", byID(lost), "")
	callUntilAccepted(s, kctlmsg.CreateMirror, kctlmsg.CreateMirrorRequest{
		Name: "new", Settings: map[string]string{"bootstrap.servers": successor.Addresses()[0]},
	})
	s.Eventually(func() error { // it has an effect once the partition has failed
		q := kctlmsg.ChangeMirrorRequest{Name: "new", Action: kctlmsg.MirrorActionRecover}
		a, err := kctlmsg.ChangeMirror.Call(s.Ctx(), s.Client.SeedBrokers()[0], q)
		subjects := s.ok("GET", "/subjects", "")
		return testkit.ErrorUnless(strings.Contains(subjects, "again"), "recover says %v %v", a.Err(), err)
	})
	if got, want := s.ok("GET", "/schemas", ""), successor.ok("GET", "/schemas", ""); got != want {
		s.T.Errorf("the copy has %s, want %s", got, want)
	}
	s.wantError("POST", "/subjects/x/versions", registration("", avroRecord("x")), state.CodeNotPermitted, "while mirror")
}

// adopt waits until mirroring of the registry has ended.
func (s *testCluster) adopt() {
	s.T.Helper()
	s.Eventually(func() error {
		status, reply := s.call("POST", kctlmsg.RegistryTopicPath, "")
		return testkit.ErrorUnless(status == 200, "adopt: %s", reply)
	})
}

func TestSchemaIDsSurviveTheEndOfAMirror(t *testing.T) {
	testkit.SlowParallel(t)
	for _, action := range []kctlmsg.MirrorAction{kctlmsg.MirrorActionCutover, kctlmsg.MirrorActionFailover} {
		t.Run(string(action), func(t *testing.T) {
			t.Parallel()
			old, here := startCluster(t, 1), startCluster(t, 1, testcluster.WithSettings("mirror.metadata.refresh.interval.ms=200"))
			texts, highest := old.registerHistory()
			old.CreateTopic("t", 1, "confluent.value.schema.validation=true")
			here.mirror(old)
			here.ownSettings("t") // waits until it is mirrored too
			body := registration("", avroRecord("late"))
			here.wantError("POST", "/subjects/late/versions", body, state.CodeNotPermitted, "kctl schema adopt")
			here.wantError("POST", kctlmsg.RegistryTopicPath, "", state.CodeNotPermitted, "while mirror")

			freeze := action == kctlmsg.MirrorActionCutover
			callUntilAccepted(here, kctlmsg.ChangeMirror, kctlmsg.ChangeMirrorRequest{Name: "old", Action: action, Freeze: freeze})
			here.adopt()
			if freeze {
				old.wantError("POST", "/subjects/late/versions", body, state.CodeNotPermitted, "mirror cutover")
			} else { // the mirror never sees it
				highest = old.register("late", "", avroRecord("late"))
			}
			here.Eventually(func() error { // t may be the last topic whose mirroring ends
				return here.NewClient().ProduceSync(here.Ctx(), &kgo.Record{Topic: "t"}).FirstErr()
			})
			here.checkIDs(texts, highest)
			if !freeze {
				old.failBackAsStandby(here, highest)
			}
		})
	}
}

// The source's registry is an idempotent producer, so the end of the mirror leaves a marker.
func TestFailoverSkipsIDsThatAnotherRegistryMayHaveAssigned(t *testing.T) {
	testkit.SlowParallel(t)
	old, here := startCluster(t, 1), startCluster(t, 1, testcluster.WithSettings("mirror.metadata.refresh.interval.ms=200"))
	old.CreateTopic(schemasTopic, 1, "cleanup.policy=compact")
	old.Must(old.writeForeign("a", 1, avroRecord("a")))
	here.mirror(old)
	callUntilAccepted(here, kctlmsg.ChangeMirror, kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionFailover})
	here.adopt()
	if id := here.register("b", "", avroRecord("b")); id != 10_002 {
		t.Errorf("the id after 1 is %d", id)
	}
}

func startWithStore(t *testing.T, dir string, pairs ...string) *testCluster {
	return startCluster(t, 1, testcluster.WithSettings(append(pairs, "karst.store=file://"+dir, "karst.backup.interval.ms=0",
		"karst.store.upload.interval.ms=50", "remote.log.manager.task.interval.ms=20")...))
}

// backUp makes a complete backup.
func (s *testCluster) backUp() {
	s.T.Helper()
	ticket := rand.Text()
	s.Eventually(func() error {
		p := callUntilAccepted(s, kctlmsg.CreateBackup, kctlmsg.CreateBackupRequest{Ticket: ticket}).Backup
		if p != nil && p.Partial {
			ticket = rand.Text()
		}
		return testkit.ErrorUnless(p != nil && !p.Partial, "the point is %+v", p)
	})
}

// restore runs a restore to completion, and returns its notes.
func (s *testCluster) restore(q kctlmsg.RestoreRequest) string {
	s.T.Helper()
	q.ID = rand.Text()
	plan := callUntilAccepted(s, kctlmsg.StartRestore, q)
	s.Eventually(func() error {
		a, err := kctlmsg.DescribeArchive.Call(s.Ctx(), s.Client.SeedBrokers()[0], kctlmsg.DescribeArchiveRequest{})
		done := err == nil && a.Restore != nil && a.Restore.ID == plan.ID && a.Restore.State == kctlmsg.RestoreDone
		return testkit.ErrorUnless(done, "the restore is %+v (%v)", a.Restore, err)
	})
	return fmt.Sprint(plan.Notes)
}

// No schema id is reused after a restore, a cutover or a failover.
//
// Backups are enabled only for the topic t. While the backup is made, each new record has a new
// schema.
func TestSchemaIDsSurviveARestore(t *testing.T) {
	testkit.SlowParallel(t)
	store := t.TempDir()
	old := startWithStore(t, store)
	texts, highest := old.registerHistory()
	old.CreateTopic("t", 1, "karst.backup=true", "confluent.value.schema.validation=true")
	old.CreateTopic("busy", 1, "karst.backup=true")
	write := func() {
		highest = old.register(fmt.Sprint("busy", highest), "", avroRecord(fmt.Sprint("busy", highest)))
		old.wantProduce(old.Client, &kgo.Record{Topic: "busy", Value: framed(highest)}, nil)
	}
	write()
	other := old.at(0)
	other.ReconnectClients()
	var backup sync.WaitGroup
	var done atomic.Bool
	backup.Go(func() {
		defer done.Store(true)
		t.Run("point", func(t *testing.T) { other.with(t).backUp() })
	})
	for !done.Load() && highest < 500 {
		write()
	}
	backup.Wait()
	write() // after the backup

	old.restore(kctlmsg.RestoreRequest{Topic: schemasTopic, As: "old-schemas"})
	if own := old.ownSettings("old-schemas"); own["karst.registry.owner"] != "" {
		t.Errorf("a copy under another name has %v", own)
	}
	old.Brokers[0].Stop()

	here := startWithStore(t, store)
	here.restore(kctlmsg.RestoreRequest{TakeOver: true, OwnerIsGone: true})
	here.wantProduce(here.Client, &kgo.Record{Topic: "busy", Key: []byte("end")}, nil)
	c := here.NewClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"busy": {0: kgo.NewOffset().AtStart()}}))
	var records []*kgo.Record
	for ctx := here.Ctx(); len(records) == 0 || records[len(records)-1].Key == nil; here.Must(ctx.Err()) {
		records = append(records, c.PollFetches(ctx).Records()...)
	}
	for _, r := range slices.DeleteFunc(records, func(r *kgo.Record) bool { return r.Key != nil }) {
		f, err := schema.ParseFrame(nil, r.Value)
		here.Must(err)
		if text := here.ok("GET", byID(f.ID), ""); text != avroRecord(fmt.Sprint("busy", f.ID-1)) {
			t.Errorf("the schema of offset %d is %s", r.Offset, text)
		}
	}
	here.checkIDs(texts, highest)
}

func TestRestoresOfOneBackupAssignDistinctSchemaIDs(t *testing.T) {
	testkit.SlowParallel(t)
	store := t.TempDir()
	s := startWithStore(t, store, "karst.backup=true")
	s.registerHistory()
	s.backUp()
	highest := s.register("late", "", avroRecord("late"))
	for i, q := range []kctlmsg.RestoreRequest{{}, {}, {Topic: schemasTopic}} {
		s.Brokers[0].Stop()
		s = startWithStore(t, store)
		s.restore(q)
		id := s.register("new", "", avroRecord(fmt.Sprint("new", i)))
		if id <= highest {
			t.Errorf("restore %d gives out the id %d, after %d", i, id, highest)
		}
		highest = id
	}
}

func TestRestoreReportsRecordsWithoutTheirSchemas(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	old := startWithStore(t, store, "karst.backup=true")
	old.registerHistory()
	old.AlterConfigs(schemasTopic, "karst.backup=false")
	old.CreateTopic("t", 1)
	old.wantProduce(old.Client, &kgo.Record{Topic: "t", Value: framed(1)}, nil)
	old.backUp()
	old.Brokers[0].Stop()

	here := startWithStore(t, store)
	plan := callUntilAccepted(here, kctlmsg.StartRestore, kctlmsg.RestoreRequest{ID: "one", Topic: "t", DryRun: true})
	if notes := fmt.Sprint(plan.Notes); !strings.Contains(notes, "original cluster's schema registry") {
		t.Errorf("the restore of one topic says %s", notes)
	}
	if notes := here.restore(kctlmsg.RestoreRequest{}); !strings.Contains(notes, "schemas are not in the backup") {
		t.Errorf("the restore says %s", notes)
	}
	here.wantError("POST", "/subjects/new/versions", registration("", avroRecord("new")), state.CodeNotPermitted, "adopt")
}

// The brokers' defaults are for records that may expire or be throttled.
func TestRetentionQuotasAndTieringLeaveTheRegistryAlone(t *testing.T) {
	testkit.SlowParallel(t)
	s := startWithStore(t, t.TempDir(), "log.retention.ms=1", "log.roll.ms=1",
		"log.retention.check.interval.ms=10", "message.max.bytes=100")
	quotas, err := s.Admin.AlterClientQuotas(s.Ctx(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id"}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1}, {Key: "consumer_byte_rate", Value: 1}},
	}})
	s.Must(errors.Join(err, quotas[0].Err))
	texts, _ := s.registerHistory()
	s.wantSchemas(texts)
	if err := s.TryAlterConfigs(schemasTopic, "remote.storage.enable=true"); !errors.Is(err, kerr.InvalidConfig) {
		t.Errorf("tiering the topic: %v", err)
	}
}
