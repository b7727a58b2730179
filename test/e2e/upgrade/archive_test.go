package upgrade

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestStoreOfAReleaseIsContinuedAndRestored(t *testing.T) {
	testkit.SlowParallel(t)
	// 0.3.0 is the only release that writes no heartbeats into the store.
	for _, version := range []string{"0.3.0", proc.PreviousVersion} {
		t.Run(version, func(t *testing.T) { continueAndRestoreStore(t, version) })
	}
}

func continueAndRestoreStore(t *testing.T, version string) {
	released := proc.ReleaseBinary(t, version)
	settings := []string{
		"karst.store=file://" + t.TempDir(), "karst.backup=true", "karst.backup.interval.ms=0",
		"remote.log.manager.task.interval.ms=50", "log.retention.check.interval.ms=100",
	}
	succeeds := func(s e2ekit.ClusterDriver, command string) (printedText string) { // it retries during elections
		testkit.Eventually(t, "kctl "+command+" succeeds", func() (ok bool) {
			var status int
			_, printedText, status = s.Kctl(strings.Fields(command)...)
			return status == 0
		})
		return printedText
	}
	aged := newAgedCluster(t, released, settings...)
	s := e2ekit.ClusterDriver{T: t, Cluster: aged.Cluster}
	succeeds(s, "topic create t -r 3 -c remote.storage.enable=true -c local.retention.ms=1")
	s.Write("t", "a")
	succeeds(s, "backup create")

	next := e2ekit.ClusterDriver{T: t, Cluster: proc.NewCluster(t, 1, settings...)}
	next.AwaitAllUp()
	if version == "0.3.0" { // the plan warns that it may still run
		e2ekit.RequireText(t, succeeds(next, "backup restore --take-over --dry-run"), "writes no heartbeats")
	}

	const values = "a b"
	s.Upgrade()
	s.AwaitAllUp()
	s.Write("t", "b")
	succeeds(s, "backup create")
	succeeds(s, "backup restore --topic t --as restored")
	s.RequireValues("restored", values)
	succeeds(s, "backup create")
	s.RequireValues("t", values)
	aged.end()
	s.MustKctl("backup", "verify", "--all", "--deep")
	s.Kill()

	next.MustKctl("backup", "restore", "--take-over", "--owner-is-gone")
	next.RequireValues("t", values)
	next.RequireValues("restored", values)
}
