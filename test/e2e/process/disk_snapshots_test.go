package process

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// These are the cases that the seeded tests in test/chaos/diskrollback do not generate.

// recoverFrom restores a single broker from a snapshot, following the manual's steps.
func (s testCluster) recoverFrom(snapshot string) {
	s.t.Helper()
	b := s.Broker(1)
	b.Kill()
	b.RestoreDataDir(snapshot, ".")
	b.Reboot()
	s.RecoverMetadata(b).Start()
}

// requireStrayLog checks that partition 0 has a stray log with the values, which is kept until an
// operator deletes it.
func (s testCluster) requireStrayLog(b *proc.Broker, topic string, values ...string) {
	s.t.Helper()
	var marks []string
	b.Await("keep a log of "+topic, func() bool {
		marks, _ = filepath.Glob(filepath.Join(b.Data, "log", topic+"-0.*-stray", "karst.keep"))
		return len(marks) > 0
	})
	dump := s.MustKctl("log", "dump", "--committed", filepath.Dir(marks[0]))
	for _, v := range values {
		e2ekit.RequireText(s.t, dump, fmt.Sprintf(`"value":%q`, v))
	}
}

// commitOne commits a value with a new producer of the transactional id "t".
func (s testCluster) commitOne(topic, value string) {
	s.t.Helper()
	cl := s.client(kgo.TransactionalID("t"), kgo.DefaultProduceTopic(topic))
	defer cl.Close()
	e2ekit.NoError(s.t, cl.BeginTransaction(), cl.ProduceSync(e2ekit.Within(s.t), kgo.StringRecord(value)).FirstErr(),
		cl.EndTransaction(e2ekit.Within(s.t), kgo.TryCommit))
}

// Only broker 2 knows of a topic. It starts when the two others have elected a controller.
func TestIntactBrokerRejectsAMajorityWithOlderMetadata(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	s.awaitVoters()
	behind, intact, restored := s.Broker(1), s.Broker(2), s.Broker(3)
	restored.Stop()
	snapshot := restored.SnapshotDataDir()
	restored.Start()
	behind.Stop()
	s.createOnBrokers("forgotten", "2,3")
	restored.Stop()
	intact.Kill()
	restored.RestoreDataDir(snapshot, ".")
	behind.StartWithoutWaiting()
	restored.Start()
	behind.Await("serve clients", behind.ReportedReady)
	s.createOnBrokers("meanwhile", "1,3")
	for range 2 { // a supervisor starts it again
		e2ekit.RequireText(t, intact.ExpectStartFailure(), "metadata has gone back", "kctl cluster recover")
	}

	restored.Stop()
	behind.Kill()
	s.RecoverMetadata(behind, restored)
	s.Start()
	s.awaitVoters()
	s.AwaitFinding("records-lost")
	s.requireStrayLog(intact, "forgotten", "a", "b")
	s.requireWorking(map[string]string{"meanwhile": "a b c"})
}

func TestSingleBrokerRejectsMetadataThatIsOlderThanItsLogs(t *testing.T) {
	s := startForBrokerLoss(t, 1)
	b := s.Broker(1)
	s.createOnBrokers("known", "1")
	s.commitOne("known", "c")
	snapshot := b.SnapshotDataDir()
	s.commitOne("known", "d")
	s.requireValues("known", "a b c d")
	s.createOnBrokers("forgotten", "1")
	b.Stop()
	b.RestoreDataDir(snapshot, "raft")
	for range 2 {
		e2ekit.RequireText(t, b.ExpectStartFailure(), "metadata has gone back", "kctl cluster recover")
	}

	s.RecoverMetadata(b).Start()
	s.commitOne("known", "e")
	s.requireValues("known", "a b c d e")
	s.AwaitFinding("records-lost")
	s.requireStrayLog(b, "forgotten", "a", "b")
}

// The release gets the directory straight from the recovery, and again after a run of this version.
func TestPreviousReleaseServesARecoveredDirectory(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	s := testCluster{t: t, Cluster: proc.NewCluster(t, 1)}
	b := s.Broker(1)
	b.SetBinary(released)
	b.Start()
	s.createOnBrokers("t", "1")
	s.commitOne("t", "c")
	snapshot := b.SnapshotDataDir()
	s.commitOne("t", "d")
	want := "a b c d"
	s.requireValues("t", want)
	b.Stop()
	b.RestoreDataDir(snapshot, "raft")
	s.RecoverMetadata(b)
	for i, binary := range []string{released, proc.Binary(t), released, proc.Binary(t)} {
		b.SetBinary(binary)
		b.Start()
		s.commitOne("t", fmt.Sprint(i))
		want += fmt.Sprint(" ", i)
		s.requireValues("t", want)
		s.AwaitHealth()
		b.Stop()
	}
}

// mirrored starts two single-broker clusters, of which the second has mirrored the records a and b
// of the topic t.
func mirrored(t *testing.T) (source, standby testCluster) {
	testkit.SlowParallel(t)
	source, standby = startMirrorClusters(t, 1, 1, proc.Options{})
	source.createOnBrokers("t", "1")
	standby.mirror(0, "create", "old", "--from", source.address())
	standby.awaitEqual("old")
	return source, standby
}

func TestMirrorFollowsARecoveredSource(t *testing.T) {
	source, standby := mirrored(t)
	snapshot := source.Broker(1).SnapshotDataDir()
	source.recoverFrom(snapshot)
	source.commitOne("t", "lost")
	source.requireValues("t", "a b lost")
	standby.awaitEqual("old")

	// The mirror topic now has a record that the source lost in the rollback, and only an operator
	// may discard it.
	source.recoverFrom(snapshot)
	source.commitOne("t", "c")
	testkit.AwaitCostly(t, func() error {
		list := standby.mirror(0, "list")
		return testkit.ErrorUnless(strings.Contains(list, "FAILED"), "the mirror has not noticed:\n%s", list)
	})
	e2ekit.RequireText(t, standby.AwaitFinding("mirror-failed").Evidence, "offset 2")
	standby.requireValues("t", "a b lost")
	standby.ApplyDoctorFix("mirror-failed", "recover")
	standby.awaitEqual("old")
	standby.mirror(0, "cutover", "old")
	standby.commitOne("t", "d")
	standby.requireValues("t", "a b c d")
}

func TestRecoveredStandbyResumesMirroring(t *testing.T) {
	source, standby := mirrored(t)
	snapshot := standby.Broker(1).SnapshotDataDir()
	source.commitOne("t", "c")
	standby.awaitEqual("old")
	standby.recoverFrom(snapshot)
	source.commitOne("t", "d")
	standby.awaitEqual("old")
	standby.requireReadOnly("t")
	source.commitAt("t", 2)
	standby.mirror(0, "cutover", "old")
	standby.commitOne("t", "e")
	standby.requireValues("t", "a b c d e")
	if got := standby.groupOffset("t"); got != 2 {
		t.Errorf("the group is at %d, want 2", got)
	}
}

func TestRecoveriesNeverReuseASchemaID(t *testing.T) {
	s := startForBrokerLoss(t, 1)
	b := s.Broker(1)
	id := regexp.MustCompile(`"id":\d+`)
	given := map[string]bool{}
	register := func() {
		reply := e2ekit.AwaitRegistry(t, b, http.StatusOK, "POST", fmt.Sprintf("/subjects/s%d/versions", len(given)),
			fmt.Sprintf(`{"schemaType":"JSON","schema":"{\"const\":%d}"}`, len(given)))
		if given[id.FindString(reply)] {
			t.Fatalf("schema %d gets the id of another: %s", len(given), reply)
		}
		given[id.FindString(reply)] = true
	}
	register()
	snapshot := b.SnapshotDataDir()
	register()
	for range 2 {
		s.recoverFrom(snapshot)
		register()
		register()
		e2ekit.RequireText(t, e2ekit.AwaitRegistry(t, b, http.StatusOK, "GET", "/schemas/ids/1/schema", ""), `"const":0`)
	}
}
