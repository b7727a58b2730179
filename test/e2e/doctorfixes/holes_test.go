package doctorfixes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// holeTopics are named after what they lose: a segment, or the partition's directory.
var holeTopics = []string{"-first", "second", "all"}

// fillForHoles writes the records "a b c" to each of holeTopics, one record per segment.
func (s testCluster) fillForHoles() {
	for _, topic := range holeTopics {
		s.kctl("topic create -c segment.ms=1 -- " + topic)
		s.write(topic, "a b c")
	}
}

// loseAndRepair corrupts holeTopics and follows the doctor's advice, which must first point to
// another copy of the records.
func (s testCluster) loseAndRepair(otherCopy string) {
	s.t.Helper()
	b := s.Broker(1)
	b.Stop()
	s.must(os.Remove(s.segments(b.Data, "-first")[0]))
	s.must(os.Remove(s.segments(b.Data, "second")[1]))
	s.must(os.RemoveAll(filepath.Dir(s.segments(b.Data, "all")[0])))
	b.Start()
	var found []proc.Finding
	testkit.AwaitCostly(s.t, func() error {
		found, _, _ = s.Findings("log-damaged")
		ok := len(found) == len(holeTopics)
		for _, f := range found {
			before, _, _ := strings.Cut(f.Fix, "kctl storage repair")
			ok = ok && strings.Contains(before, otherCopy)
		}
		return testkit.ErrorUnless(ok, "doctor does not name %s for each topic: %+v", otherCopy, found)
	})
	b.Stop()
	for _, f := range found {
		s.RunFixCommands(f)
	}
}

func (s testCluster) awaitHoles() {
	s.t.Helper()
	for i, left := range []string{"b c", "a c", ""} {
		s.awaitRecords(holeTopics[i], left)
	}
}

func (s testCluster) awaitNoHoles() {
	s.t.Helper()
	for _, topic := range holeTopics {
		s.awaitRecords(topic, "a b c")
	}
}

func startStandby(t *testing.T) (main, standby testCluster) {
	testkit.SlowParallel(t)
	quick := []string{"mirror.metadata.refresh.interval.ms=200", "karst.mirror.delete.delay.ms=0"}
	main, standby = startCluster(t, 1, quick...), startCluster(t, 1, quick...)
	main.fillForHoles()
	standby.await("mirror create main --from "+main.Broker(1).Addr, "")
	standby.awaitNoHoles()
	return main, standby
}

func TestHolesOfAMirrorAreFilledFromItsSource(t *testing.T) {
	_, s := startStandby(t)
	s.loseAndRepair("the source cluster of mirror main")
	s.Broker(1).Start()
	for _, line := range []string{"mirror status main --wait", "mirror cutover main --yes"} {
		if out, printed, status := s.Kctl(strings.Fields(line)...); status == 0 || !strings.Contains(printed, "has failed") {
			t.Fatalf("%s: status %d\n%s%s", line, status, out, printed)
		}
	}
	s.awaitHoles()
	s.ApplyDoctorFix("records-lost")
	s.awaitNoHoles()
	s.restart(1)
	s.kctl("mirror status main --wait")
}

func TestCorruptMirrorTopicDoesNotCountAsCaughtUp(t *testing.T) {
	_, s := startStandby(t)
	s.Broker(1).Stop()
	path := s.segments(s.Broker(1).Data, "second")[1]
	segment, err := os.ReadFile(path)
	s.must(err)
	segment[len(segment)-2]++
	s.must(os.WriteFile(path, segment, 0o600))
	s.Broker(1).AddSettings("karst.scrub.interval.ms=1000")
	s.Broker(1).Start()
	s.AwaitFinding("log-damaged")
	testkit.AwaitCostly(t, func() error {
		out, printed, status := s.Kctl("mirror", "status", "main", "--wait", "--timeout", "2s")
		if status == 0 {
			t.Fatalf("it has caught up:\n%s%s", out, printed)
		}
		return testkit.ErrorUnless(strings.Contains(out+printed, "corrupt"), "the cause is not named:\n%s%s", out, printed)
	})
}

func TestStandbyKeepsAndRestoresRecordsLostOnThePrimary(t *testing.T) {
	main, standby := startStandby(t)
	main.loseAndRepair("the standby cluster that connects from 127.")
	main.Broker(1).Start()
	main.awaitHoles()
	standby.kctl("mirror cutover main --yes")
	standby.awaitNoHoles()
	main.write("second", "never-copied")
	main.kctl("mirror create standby --yes --from " + standby.Broker(1).Addr)
	main.kctl("mirror recover standby --yes")
	main.kctl("mirror status standby --wait")
	main.awaitNoHoles()
}

func TestBackupsKeepRecordsThatARepairDiscarded(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, append(storeSettings(t.TempDir()), "karst.backup=true")...)
	s.fillForHoles()
	s.await("backup create", "complete")
	s.write("all", "lost")
	s.loseAndRepair("the backup has offsets 0 to ")
	s.Broker(1).Start()
	for _, topic := range holeTopics {
		s.write(topic, "d")
	}
	s.requireText(s.kctl("consume all -s 4 --exit"), "d") // no offset is assigned twice
	s.await("backup create", "complete")
	s.ApplyDoctorFix("records-lost")
	s.awaitRecords("-first-restored", "a b c d")
	s.awaitRecords("second-restored", "a b c d")
	s.requireText(s.kctl("consume all -s start --exit"), "a\nb\nc\n")
}

func TestLogOfAnAbandonedDirectoryIsReportedAndKept(t *testing.T) {
	testkit.SlowParallel(t)
	root, s := t.TempDir(), newCluster(t, 1)
	both := "log.dirs=" + root + "/1," + root + "/2"
	s.Broker(1).AddSettings(both)
	s.Start()
	s.kctl("topic create t")
	s.write("t", "a b")
	other := "/1"
	if strings.HasPrefix(s.segments(root, "t")[0], root+other) {
		other = "/2"
	}
	s.restart(1, "log.dirs="+root+other)
	s.write("t", "c")
	s.requireText(s.AwaitFinding("records-lost").Fix, "log.dirs")
	s.restart(1, both)
	s.awaitRecords("t", "a b")
	s.ApplyDoctorFixWith("records-lost", func(f proc.Finding) {
		_, path, _ := strings.Cut(f.Evidence, "the records were saved in ")
		path, _, _ = strings.Cut(path, " (")
		s.MustShell("kctl log dump --committed " + path + " | kctl produce t --input jsonl")
		s.RunFixCommands(f)
	})
	s.awaitRecords("t", "a b c")
	s.ApplyDoctorFix("stray-logs")
}

// The filler batch that replaces the records of a lost directory has no leader epoch.
func TestNewReplicaReplicatesAHoleAndLeads(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.kctl("topic create t -p 1 -r 1")
	s.write("t", "a b")
	b := s.Broker(1)
	for _, id := range []int{2, 3} {
		if _, err := os.Stat(filepath.Join(s.Broker(id).Data, "log", "t-0")); err == nil {
			b = s.Broker(id)
		}
	}
	b.Stop()
	dir := filepath.Dir(s.segments(b.Data, "t")[0])
	s.must(os.RemoveAll(dir))
	s.MustShell("kctl storage repair --yes " + dir)
	b.Start()
	s.AwaitHealth()
	s.kctl("partition reassign t -r 3 --wait --yes")
	b.Stop()
	s.write("t", "c")
	b.Start()
	s.AwaitHealth()
	s.await("consume t -s 2 --exit", "c")
}

func TestLogDumpOmitsTrimmedRecordsByDefault(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1)
	s.kctl("topic create t")
	s.write("t", "a b c")
	s.kctl("topic trim t --before-offset 2 --yes")
	dump := "kctl log dump --committed " + filepath.Join(s.Broker(1).Data, "log", "t-0")
	s.requireText(s.MustShell(dump), "1 committed record,")
	s.requireText(s.MustShell(dump+" --from 0"), "3 committed records")
}
