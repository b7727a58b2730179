package process

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// These are the cases that the seeded tests in test/chaos/diskrollback do not generate.

// recoverFrom restores a single broker from a snapshot, following the manual's steps.
func recoverFrom(s e2ekit.ClusterDriver, snapshot string) {
	s.T.Helper()
	b := s.Broker(1)
	b.Kill()
	b.RestoreDataDir(snapshot, ".")
	b.Reboot()
	s.RecoverMetadata(b).Start()
}

// requireStrayLog checks that partition 0 has a stray log with the values, which is kept until an
// operator deletes it.
func requireStrayLog(s e2ekit.ClusterDriver, b *proc.Broker, topic string, values ...string) {
	s.T.Helper()
	var marks []string
	b.Await("keep a log of "+topic, func() bool {
		marks, _ = filepath.Glob(filepath.Join(b.Data, "log", topic+"-0.*-stray", "karst.keep"))
		return len(marks) > 0
	})
	dump := s.MustKctl("log", "dump", "--committed", filepath.Dir(marks[0]))
	for _, v := range values {
		e2ekit.RequireText(s.T, dump, fmt.Sprintf(`"value":%q`, v))
	}
}

// Only broker 2 knows of a topic. It starts when the two others have elected a controller.
func TestIntactBrokerRejectsAMajorityWithOlderMetadata(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	awaitVoters(s)
	behind, intact, restored := s.Broker(1), s.Broker(2), s.Broker(3)
	restored.Stop()
	snapshot := restored.SnapshotDataDir()
	restored.Start()
	behind.Stop()
	s.CreateOnBrokers("forgotten", "2,3")
	restored.Stop()
	intact.Kill()
	restored.RestoreDataDir(snapshot, ".")
	behind.StartWithoutWaiting()
	restored.Start()
	behind.Await("serve clients", behind.ReportedReady)
	s.CreateOnBrokers("meanwhile", "1,3")
	for range 2 { // a supervisor starts it again
		e2ekit.RequireText(t, intact.ExpectStartFailure(), "metadata has gone back", "kctl cluster recover")
	}

	restored.Stop()
	behind.Kill()
	s.RecoverMetadata(behind, restored)
	s.Start()
	awaitVoters(s)
	s.AwaitFinding("records-lost")
	requireStrayLog(s, intact, "forgotten", "a", "b")
	requireWorking(s, map[string]string{"meanwhile": "a b c"})
}

func TestSingleBrokerRejectsMetadataThatIsOlderThanItsLogs(t *testing.T) {
	s := startForBrokerLoss(t, 1)
	b := s.Broker(1)
	s.CreateOnBrokers("known", "1")
	s.CommitOne("known", "c")
	snapshot := b.SnapshotDataDir()
	s.CommitOne("known", "d")
	s.RequireValues("known", "a b c d")
	s.CreateOnBrokers("forgotten", "1")
	b.Stop()
	b.RestoreDataDir(snapshot, "raft")
	for range 2 {
		e2ekit.RequireText(t, b.ExpectStartFailure(), "metadata has gone back", "kctl cluster recover")
	}

	s.RecoverMetadata(b).Start()
	s.CommitOne("known", "e")
	s.RequireValues("known", "a b c d e")
	s.AwaitFinding("records-lost")
	requireStrayLog(s, b, "forgotten", "a", "b")
}

// mirrored starts two single-broker clusters, of which the second has mirrored the records a and b
// of the topic t.
func mirrored(t *testing.T) (source, standby e2ekit.ClusterDriver) {
	testkit.SlowParallel(t)
	source, standby = e2ekit.StartMirrorClusters(t, 1, 1, proc.Options{})
	source.CreateOnBrokers("t", "1")
	standby.Mirror(0, "create", "old", "--from", source.BootstrapList())
	standby.AwaitMirrorEqual("old")
	return source, standby
}

func TestMirrorFollowsARecoveredSource(t *testing.T) {
	source, standby := mirrored(t)
	snapshot := source.Broker(1).SnapshotDataDir()
	recoverFrom(source, snapshot)
	source.CommitOne("t", "lost")
	source.RequireValues("t", "a b lost")
	standby.AwaitMirrorEqual("old")

	// The mirror topic now has a record that the source lost in the rollback, and only an operator
	// may discard it.
	recoverFrom(source, snapshot)
	source.CommitOne("t", "c")
	testkit.AwaitCostly(t, func() error {
		list := standby.Mirror(0, "list")
		return testkit.ErrorUnless(strings.Contains(list, "FAILED"), "the mirror has not noticed:\n%s", list)
	})
	e2ekit.RequireText(t, standby.AwaitFinding("mirror-failed").Evidence, "offset 2")
	standby.RequireValues("t", "a b lost")
	standby.ApplyDoctorFix("mirror-failed", "recover")
	standby.AwaitMirrorEqual("old")
	standby.Mirror(0, "cutover", "old")
	standby.CommitOne("t", "d")
	standby.RequireValues("t", "a b c d")
}

func TestRecoveredStandbyResumesMirroring(t *testing.T) {
	source, standby := mirrored(t)
	snapshot := standby.Broker(1).SnapshotDataDir()
	source.CommitOne("t", "c")
	standby.AwaitMirrorEqual("old")
	recoverFrom(standby, snapshot)
	source.CommitOne("t", "d")
	standby.AwaitMirrorEqual("old")
	requireReadOnly(standby, "t")
	source.CommitOffset("t", 2)
	standby.Mirror(0, "cutover", "old")
	standby.CommitOne("t", "e")
	standby.RequireValues("t", "a b c d e")
	if got := standby.CommittedOffset("t"); got != 2 {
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
		recoverFrom(s, snapshot)
		register()
		register()
		e2ekit.RequireText(t, e2ekit.AwaitRegistry(t, b, http.StatusOK, "GET", "/schemas/ids/1/schema", ""), `"const":0`)
	}
}
