package doctorfixes

import (
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// startMirror mirrors two topics that each have the record "a". Read as a regular expression, the
// first name matches both.
func startMirror(t *testing.T) (source, here testCluster) {
	t.Helper()
	testkit.SlowParallel(t)
	source, here = startCluster(t, 1), startCluster(t, 1, "mirror.metadata.refresh.interval.ms=200")
	source.kctl("topic create -- -a.b -axb")
	source.write("-a.b", "a")
	source.write("-axb", "a")
	here.await("mirror create --from "+source.Broker(1).Addr+" -- -old", "")
	here.awaitRecords("-a.b", "a")
	here.awaitRecords("-axb", "a")
	return source, here
}

// requireMirroring fails the test unless the mirror replicates one more record of a topic.
func requireMirroring(source, here testCluster, topic, before string) {
	source.t.Helper()
	source.write(topic, "more")
	here.awaitRecords(topic, before+" more")
}

func TestFailedMirrorResumesOrKeepsItsRecords(t *testing.T) {
	source, here := startMirror(t)
	source.kctl("topic delete --yes -- -a.b")
	here.AwaitFinding("mirror-failed")
	source.kctl("topic create -- -a.b")
	here.ApplyDoctorFix("mirror-failed", "recover")
	requireMirroring(source, here, "-a.b", "")

	source.kctl("topic delete --yes -- -a.b")
	here.ApplyDoctorFix("mirror-failed", "failover")
	here.write("-a.b", "own")
	here.awaitRecords("-a.b", "more own")
	requireMirroring(source, here, "-axb", "a")
	here.awaitNoFindings()
}

func TestPausedMirrorResumes(t *testing.T) {
	source, here := startMirror(t)
	here.kctl("mirror pause -- -old")
	here.ApplyDoctorFix("mirror-paused")
	requireMirroring(source, here, "-a.b", "a")

	source.kctl("topic alter -c retention.ms=1h -- -a.b")
	here.ApplyDoctorFix("mirror-deletion-pending")
	requireMirroring(source, here, "-axb", "a")
	here.ApplyDoctorFixWith("mirror-paused", func(f proc.Finding) {
		here.requireText(f.Evidence+f.Fix, "retention.ms=3600000")
		source.kctl("topic alter --unset retention.ms -- -a.b")
		here.RunFixCommands(f)
	})
	requireMirroring(source, here, "-a.b", "a more")
	here.awaitNoFindings()

	// Resuming a mirror does not bring back a topic that the mirror does not select.
	here.kctl("mirror alter --topics -axb -- -old")
	here.ApplyDoctorFix("mirror-paused", "failover")
	here.write("-a.b", "own")
	here.kctl("mirror alter --topics other -- -old")
	here.ApplyDoctorFix("mirror-paused", "topic delete")
	here.awaitRecords("-a.b", "a more more own")
	here.awaitNoFindings()
}

func TestTopicLeftFromAFailoverDrillIsMirroredAgain(t *testing.T) {
	source, here := startMirror(t)
	here.kctl("mirror failover --topics=-a.b --yes -- -old")
	source.write("-a.b", "late")
	here.ApplyDoctorFixWith("mirror-late-writes", func(f proc.Finding) {
		here.kctl("topic delete --yes -- -a.b")
		here.RunFixCommands(f)
	})
	here.awaitRecords("-a.b", "a late")
}

func TestSourceAddressChangeAndLateWritesAreReported(t *testing.T) {
	source, here := startMirror(t)
	b := source.Broker(1)
	b.Stop()
	b.AllocateAddrs()
	b.SetFlags()
	b.Start()
	here.ApplyDoctorFixWith("mirror-source-down", func(f proc.Finding) { here.RunFixCommands(fillPlaceholders(f, "HOST:PORT", b.Addr)) })
	requireMirroring(source, here, "-a.b", "a")

	here.kctl("mirror cutover -- -old")
	source.write("-a.b", "late")
	here.ApplyDoctorFixWith("mirror-late-writes", func(f proc.Finding) {
		here.write("-a.b", "late")
		here.RunFixCommands(f)
	})
	here.awaitRecords("-a.b", "a more late")
	here.awaitNoFindings()
}
