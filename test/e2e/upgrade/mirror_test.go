package upgrade

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// restartAs restarts the brokers one by one with a binary, and calls between after each.
func restartAs(s e2ekit.ClusterDriver, binary string, between func()) {
	s.T.Helper()
	for _, b := range s.Brokers {
		b.Stop()
		b.SetBinary(binary)
		s.AwaitAllUp()
		between()
	}
}

// A mirror of release 0.3.0 has not recorded what it mirrored.
func TestStandbyOfAReleaseFailsOverAndBack(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.ReleaseBinary(t, "0.3.0")
	main, standby := e2ekit.StartMirrorClusters(t, 1, 3, proc.Options{
		Binary: released, Settings: []string{"authorizer.class.name=karst", "super.users=User:ANONYMOUS"},
	})
	proc.AwaitKctl(t, main.Cluster, "\ncluster level 3\n", "cluster", "status")
	proc.AwaitKctl(t, standby.Cluster, "\ncluster level 3\n", "cluster", "status")
	main.CreateTopic("t", 1)
	for _, user := range []string{"ann", "bob"} {
		main.MustKctl("acl", "create", "--allow", user, "--op", "read", "--topic", "t")
	}
	standby.Mirror(0, "create", "main", "--from", main.BootstrapList())
	var values []string
	follows := func() {
		values = append(values, "v")
		main.Write("t", "v")
		main.CommitOffset("t", int64(len(values)))
		testkit.Eventually(t, "the standby has the group's offset", func() bool {
			return standby.CommittedOffset("t") == int64(len(values))
		})
	}
	follows()
	main.Stop()
	standby.Upgrade()
	main.Upgrade()
	standby.AwaitAllUp()
	follows()

	standby.Mirror(0, "failover", "main", "--yes")
	standby.Write("t", "w")
	standby.CommitOffset("t", 1)
	standby.MustKctl("acl", "delete", "--allow", "bob", "--op", "read", "--topic", "t", "--yes")
	main.Mirror(0, "create", "standby", "--from", standby.BootstrapList())
	main.Mirror(0, "cutover", "standby")
	main.RequireValues("t", strings.Join(append(values, "w"), " "))
	if acls := main.MustKctl("acl", "list"); main.CommittedOffset("t") != 1 || strings.Contains(acls, "bob") ||
		!strings.Contains(acls, "ann") {
		t.Errorf("after the return, the group is at %d, and the ACLs are\n%s", main.CommittedOffset("t"), acls)
	}
}

func TestMigrationContinuesThroughAnUpgradeAndRollback(t *testing.T) {
	testkit.SlowParallel(t)
	released, current := proc.PreviousReleaseBinary(t), proc.Binary(t)
	source, here := e2ekit.StartMirrorClusters(t, 1, 3, proc.Options{Binary: released})
	source.CreateTopic("t", 1)
	here.Mirror(0, "create", "old", "--from", source.BootstrapList())
	var values []string
	follows := func() {
		values = append(values, "v")
		source.Write("t", "v")
		source.CommitOffset("t", int64(len(values)))
		testkit.Eventually(t, "the copy has the group's offset", func() bool {
			return here.CommittedOffset("t") == int64(len(values))
		})
		here.Mirror(0, "status", "old", "--wait")
	}
	restartAs(here, current, follows)
	restartAs(here, released, follows)
	restartAs(here, current, func() {})
	e2ekit.RequireText(t, here.Mirror(0, "cutover", "old", "--freeze", "-o", "jsonl"), `"missing":[]`)
	here.RequireValues("t", strings.Join(values, " "))
}
