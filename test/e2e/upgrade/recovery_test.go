package upgrade

import (
	"fmt"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// The release gets the directory straight from the recovery, and again after a run of this version.
func TestPreviousReleaseServesARecoveredDirectory(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	s := e2ekit.ClusterDriver{T: t, Cluster: proc.NewCluster(t, 1)}
	b := s.Broker(1)
	b.SetBinary(released)
	b.Start()
	s.CreateOnBrokers("t", "1")
	s.CommitOne("t", "c")
	snapshot := b.SnapshotDataDir()
	s.CommitOne("t", "d")
	want := "a b c d"
	s.RequireValues("t", want)
	b.Stop()
	b.RestoreDataDir(snapshot, "raft")
	s.RecoverMetadata(b)
	for i, binary := range []string{released, proc.Binary(t), released, proc.Binary(t)} {
		b.SetBinary(binary)
		b.Start()
		s.CommitOne("t", fmt.Sprint(i))
		want += fmt.Sprint(" ", i)
		s.RequireValues("t", want)
		s.AwaitHealth()
		b.Stop()
	}
}
