package doctorfixes

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// storeSettings configure an object store in which backups are made only on request.
func storeSettings(dir string) []string {
	return []string{
		"karst.store=file://" + dir, "karst.backup.interval.ms=0", "remote.log.manager.task.interval.ms=100",
		"karst.store.upload.interval.ms=100",
	}
}

// hideObjects moves the objects with a suffix out of a store, and returns a function that puts them
// back.
func (s testCluster) hideObjects(store, suffix string) (putObjectsBack func()) {
	s.t.Helper()
	hidden := map[string][]byte{}
	s.must(filepath.WalkDir(store, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, suffix) {
			return err
		}
		if hidden[path], err = os.ReadFile(path); err != nil {
			return err
		}
		return os.Remove(path)
	}))
	if len(hidden) == 0 {
		s.t.Fatalf("the store has no %s", suffix)
	}
	return func() {
		for path, content := range hidden {
			s.must(os.WriteFile(path, content, 0o600))
		}
	}
}

func TestRetentionRaisedByARestoreIsReset(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, append(storeSettings(t.TempDir()), "karst.backup=true")...)
	s.kctl("topic create plain")
	s.kctl("topic create own -c retention.ms=1h")
	s.write("own", "a b")
	s.await("backup create", "complete")
	for _, topic := range []string{"plain", "own"} {
		s.kctl("backup restore --topic " + topic + " --as " + topic + "2")
		s.ApplyDoctorFix("retention-raised")
		got := strings.ReplaceAll(s.kctl("config get topic "+topic+"2 retention.ms -o json"), topic+"2", topic)
		s.requireText(got, s.kctl("config get topic "+topic+" retention.ms -o json"))
	}
	s.awaitRecords("own2", "a b")
}

func TestBackupsAreMadeAndRestored(t *testing.T) {
	testkit.SlowParallel(t)
	store := t.TempDir()
	s := startCluster(t, 1, append(storeSettings(store), "karst.backup=true")...)
	s.kctl("topic create t")
	s.write("t", "a b")
	s.AwaitNoFinding("store-halted")
	s.ApplyDoctorFix("backup-overdue", "backup create")

	putObjectsBack := s.hideObjects(store, ".piece")
	for _, way := range []string{"backup cancel", "backup restore"} {
		if _, printed, status := s.Kctl("backup", "restore", "--topic", "t", "--as", "copy"); status == 0 {
			t.Fatal("a restore without its records has succeeded:", printed)
		}
		if way == "backup restore" {
			putObjectsBack()
		}
		s.ApplyDoctorFix("restore-unfinished", way)
	}
	s.awaitRecords("copy", "a b")
	if _, printed, status := s.Kctl("backup", "restore", "--resume"); status != 3 {
		t.Errorf("without a restore to resume: status %d, %s", status, printed)
	}

	backupsDir := filepath.Join(store, "points")
	s.must(os.Rename(backupsDir, backupsDir+".away"))
	s.must(os.WriteFile(backupsDir, nil, 0o600))
	s.kctl("config set broker default karst.backup.interval.ms=1")
	s.ApplyDoctorFixWith("backup-failing", func(f proc.Finding) {
		s.kctl("config unset broker default karst.backup.interval.ms") // so that only the command makes one
		s.must(os.Remove(backupsDir))
		s.must(os.Rename(backupsDir+".away", backupsDir))
		s.RunFixCommands(f)
	})

	s.MustShell("echo secret | kctl user create ann --password-file -")
	s.await("backup create", "complete")
	s.requireText(s.AwaitFinding("backup-unencrypted").Fix, "set karst.store.key")
	s.restart(1, "karst.store.key="+strings.Repeat("5a", 32))
	s.ApplyDoctorFix("backup-unencrypted") // the last backup still has the hashes
	s.write("t", "c")
	s.await("backup create", "complete")
	s.kctl("backup restore --topic t --as sealed")
	s.awaitRecords("sealed", "a b c")
	s.ApplyDoctorFix("retention-raised")
	s.awaitNoFindings("objects-unencrypted")
}

func TestBrokersAgreeAboutTheirStore(t *testing.T) {
	testkit.SlowParallel(t)
	store := oddDirectory(t)
	s := newCluster(t, 2)
	s.Broker(1).AddSettings(append(storeSettings(store), "karst.backup=true")...)
	s.Start()
	s.ApplyDoctorFixWith("store-missing", func(f proc.Finding) {
		s.kctl("topic create lone --assignments 0:2")
		testkit.AwaitCostly(t, func() error {
			out, printed, _ := s.Kctl("backup", "create")
			return testkit.ErrorUnless(strings.Contains(out+printed, "backup: the broker has no object store"), "%s%s", out, printed)
		})
		s.kctl("topic delete lone --yes")
		s.requireText(f.Fix, "karst.store.* settings")
		_, flags, _ := strings.Cut(f.Fix, "start the broker with ")
		words := s.MustShell(`printf '%s\n' ` + flags)
		s.Broker(2).SetFlags(append(strings.Split(strings.TrimSpace(words), "\n"), "--join", s.GossipSeeds())...)
		s.restart(2)
	})
	s.AwaitHealth()
	s.ApplyDoctorFix("settings-differ")
	s.kctl("topic create t -r 2 -c min.insync.replicas=1")
	s.write("t", "a")
	s.await("backup create", "complete")
	s.awaitNoFindings()
}

func TestUnknownCleanupPolicyIsReportedAfterMirrorOrRestore(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 2, append(storeSettings(t.TempDir()), "karst.backup=true")...)
	s.Broker(2).AddSettings("log.cleanup.policy=compact")
	s.Start()
	s.AwaitFinding("settings-differ")
	s.kctl("topic create t")
	s.write("t", "a")
	s.await("backup create", "complete")
	standby := startCluster(t, 1)
	standby.kctl("mirror create m --yes --from " + s.Broker(1).Addr)
	standby.kctl("mirror cutover m --yes")
	standby.ApplyDoctorFix("policy-unknown")

	s.ApplyDoctorFixWith("settings-differ", func(f proc.Finding) { s.RunFixCommands(fillPlaceholders(f, "=compact", "=delete")) })
	s.kctl("backup restore --topic t --as again --yes")
	s.ApplyDoctorFix("policy-unknown")
	s.awaitRecords("again", "a")
}

// The metadata is recovered from a copy that is older than the archive.
func TestRecoveredClusterClaimsItsStore(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, storeSettings(t.TempDir())...)
	b := s.Broker(1)
	s.await("topic create t -c remote.storage.enable=true -c local.retention.ms=1", "")
	tier := func(words string) {
		s.write("t", words)
		s.await("store status -o go=<{{.local_bytes}}>", "<0>")
	}
	recoverOldCopy := func(meanwhile string) {
		raft, old := filepath.Join(b.Data, "raft"), filepath.Join(t.TempDir(), "raft")
		b.Stop()
		s.must(os.CopyFS(old, os.DirFS(raft)))
		b.Start()
		tier(meanwhile)
		b.Stop()
		s.must(os.RemoveAll(raft))
		s.must(os.Rename(old, raft))
		s.MustKctl("cluster", "recover", "--data", b.Data, "--yes")
		b.Start()
	}
	tier("a")
	recoverOldCopy("b")
	s.ApplyDoctorFix("store-halted", "claim")
	recoverOldCopy("c")
	testkit.AwaitCostly(t, func() error {
		out, printed, status := s.Kctl("cluster", "health", "--wait", "--timeout", "1s")
		ok := status != 0 && strings.Contains(out, "leader-behind-archive")
		return testkit.ErrorUnless(ok, "the health of a cluster whose leader serves nobody: %s%s", out, printed)
	})
	s.ApplyDoctorFix("leader-behind-archive", "claim")
	s.AwaitHealth()
	tier("d")
	s.awaitRecords("t", "a b c d")
	s.ApplyDoctorFix("records-lost", "dismiss-loss")
	s.awaitNoFindings()
}

func TestLostObjectsAreRepairedOrAbandoned(t *testing.T) {
	testkit.SlowParallel(t)
	store := t.TempDir()
	s := startCluster(t, 1, append(storeSettings(store), "log.retention.check.interval.ms=100")...)
	s.await("topic create old -c remote.storage.enable=true -c local.retention.ms=1", "")
	s.kctl("topic create t -c karst.backup=true")
	s.write("old", "a b")
	s.await("store status -o go=<{{.topic}}{{.local_bytes}}>", "<old0>")
	s.write("t", "c d")
	s.await("backup create", "complete")

	s.hideObjects(store, ".piece")
	_, printed, status := s.Kctl("backup", "create")
	if status != 7 || !strings.Contains(printed, "old-0 is missing offsets 0 to 1") {
		t.Fatalf("a backup without the tiered records: status %d, %s", status, printed)
	}
	s.ApplyDoctorFix("archive-lost")
	s.ApplyDoctorFixWith("backup-damaged", func(f proc.Finding) {
		s.RunFixCommands(f) // makes a good backup, after which the corrupt one is only a warning
		s.ApplyDoctorFix("backup-damaged", "backup delete")
	})
	s.kctl("backup verify --deep")

	s.kctl("topic alter old -c local.retention.ms=-2")
	s.write("old", "e")
	s.await("store status -o go=<{{.topic}}{{.lag_bytes}}>", "<old0>")
	for _, name := range []string{"owner", "points", "topics"} {
		s.must(os.RemoveAll(filepath.Join(store, name)))
	}
	if _, printed, status := s.Kctl("backup", "create"); status == 0 {
		t.Fatal("a backup went to a store without an owner:", printed)
	}
	s.ApplyDoctorFix("store-halted", "claim")
	s.await("backup create", "complete")
	s.kctl("backup verify --deep")
	s.kctl("backup restore --topic t --as copy")
	s.awaitRecords("copy", "c d")
	s.awaitRecords("old", "e")
	s.ApplyDoctorFix("retention-raised")
	s.awaitNoFindings()
}

// If a log's directory is gone, the repair cannot know that the log is tiered. The records that
// were not uploaded are lost, and consumers must skip them without delay.
func TestRepairKeepsTieredRecords(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, append(storeSettings(t.TempDir()), "log.retention.check.interval.ms=100")...)
	b, topics := s.Broker(1), []string{"directory", "segments"}
	for _, topic := range topics {
		s.kctl("topic create " + topic + " -c remote.storage.enable=true -c local.retention.ms=1 -c segment.ms=1")
		s.write(topic, "a b")
		testkit.Await(t, func() error {
			_, err := os.Stat(filepath.Join(b.Data, "log", topic+"-0", "karst.archived-below-2"))
			return err
		})
		s.kctl("config set topic " + topic + " remote.log.copy.disable=true local.retention.ms=-2")
		s.write(topic, "lost")
	}
	b.Stop()
	s.must(os.RemoveAll(filepath.Dir(s.segments(b.Data, "directory")[0])))
	for _, segment := range s.segments(b.Data, "segments") {
		s.must(os.Remove(segment))
	}
	b.AddSettings("karst.store.upload.interval.ms=3600000", "log.retention.check.interval.ms=3600000")
	b.Start()
	s.ApplyDoctorFixWith("log-damaged", func(f proc.Finding) {
		b.Stop()
		s.RunFixCommands(f)
		b.Start()
	})
	for _, topic := range topics {
		s.awaitRecords(topic, "a b")
		s.write(topic, "c")
	}
	s.restart(1)
	for _, topic := range topics {
		s.awaitRecords(topic, "a b c")
	}
	s.ApplyDoctorFix("records-lost")
	s.awaitNoFindings()
}

func TestBrokerWithoutItsKeyWritesNoBackup(t *testing.T) {
	testkit.SlowParallel(t)
	for name, records := range map[string]string{"after a catalog": "a", "after only a backup": ""} {
		t.Run(name, func(t *testing.T) { startWithoutKey(t, records) })
	}
}

func startWithoutKey(t *testing.T, records string) {
	store := t.TempDir()
	key := "karst.store.key=" + strings.Repeat("01", 32)
	s := startCluster(t, 1, append(storeSettings(store), "karst.backup=true", key)...)
	s.kctl("topic create orders")
	s.write("orders", records)
	s.await("backup create", "complete")
	objects := func() []string {
		found, _ := filepath.Glob(filepath.Join(store, "points", "*.point"))
		dataObjects, _ := filepath.Glob(filepath.Join(store, "topics", "*", "0", "*.piece"))
		return append(found, dataObjects...)
	}
	before := objects()
	for _, other := range []string{"", strings.Repeat("02", 32)} {
		s.restart(1, "karst.store.key="+other)
		s.write("orders", "secret")
		if _, printed, status := s.Kctl("backup", "create"); status == 0 || !strings.Contains(printed, "karst.store.key") {
			t.Errorf("status %d: %s", status, printed)
		}
		if now := objects(); len(before) == 0 || len(now) != len(before) {
			t.Fatalf("the store had %q, and has %q", before, now)
		}
	}
	s.restart(1, key)
	s.await("backup create", "complete")
}
