package process

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// restartAs restarts the brokers one by one with a binary, and calls between after each.
func (s testCluster) restartAs(binary string, between func()) {
	s.t.Helper()
	for _, b := range s.Brokers {
		b.Stop()
		b.SetBinary(binary)
		s.awaitAllUp()
		between()
	}
}

// A mirror of release 0.3.0 has not recorded what it mirrored.
func TestStandbyOfAReleaseFailsOverAndBack(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.ReleaseBinary(t, "0.3.0")
	main, standby := startMirrorClusters(t, 1, 3, proc.Options{
		Binary: released, Settings: []string{"authorizer.class.name=karst", "super.users=User:ANONYMOUS"},
	})
	proc.AwaitKctl(t, main.Cluster, "\ncluster level 3\n", "cluster", "status")
	proc.AwaitKctl(t, standby.Cluster, "\ncluster level 3\n", "cluster", "status")
	main.topic("t", 1)
	for _, user := range []string{"ann", "bob"} {
		main.MustKctl("acl", "create", "--allow", user, "--op", "read", "--topic", "t")
	}
	standby.mirror(0, "create", "main", "--from", main.address())
	var values []string
	follows := func() {
		values = append(values, "v")
		main.write("t", "v")
		main.commitAt("t", int64(len(values)))
		testkit.Eventually(t, "the standby has the group's offset", func() bool {
			return standby.groupOffset("t") == int64(len(values))
		})
	}
	follows()
	main.Stop()
	standby.Upgrade()
	main.Upgrade()
	standby.awaitAllUp()
	follows()

	standby.mirror(0, "failover", "main", "--yes")
	standby.write("t", "w")
	standby.commitAt("t", 1)
	standby.MustKctl("acl", "delete", "--allow", "bob", "--op", "read", "--topic", "t", "--yes")
	main.mirror(0, "create", "standby", "--from", standby.address())
	main.mirror(0, "cutover", "standby")
	main.requireValues("t", strings.Join(append(values, "w"), " "))
	if acls := main.MustKctl("acl", "list"); main.groupOffset("t") != 1 || strings.Contains(acls, "bob") ||
		!strings.Contains(acls, "ann") {
		t.Errorf("after the return, the group is at %d, and the ACLs are\n%s", main.groupOffset("t"), acls)
	}
}

func TestMigrationContinuesThroughAnUpgradeAndRollback(t *testing.T) {
	testkit.SlowParallel(t)
	released, current := proc.PreviousReleaseBinary(t), proc.Binary(t)
	source, here := startMirrorClusters(t, 1, 3, proc.Options{Binary: released})
	source.topic("t", 1)
	here.mirror(0, "create", "old", "--from", source.address())
	var values []string
	follows := func() {
		values = append(values, "v")
		source.write("t", "v")
		source.commitAt("t", int64(len(values)))
		testkit.Eventually(t, "the copy has the group's offset", func() bool {
			return here.groupOffset("t") == int64(len(values))
		})
		here.mirror(0, "status", "old", "--wait")
	}
	here.restartAs(current, follows)
	here.restartAs(released, follows)
	here.restartAs(current, func() {})
	e2ekit.RequireText(t, here.mirror(0, "cutover", "old", "--freeze", "-o", "jsonl"), `"missing":[]`)
	here.requireValues("t", strings.Join(values, " "))
}
