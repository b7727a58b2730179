package proc

import (
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/karstlog/karst/internal/testkit/backdate"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/inspect"
)

// SnapshotDataDir copies the data directory as it is at one moment, and returns the path of the
// copy. A running broker is paused meanwhile.
func (b *Broker) SnapshotDataDir() string {
	b.t.Helper()
	if b.Running() {
		b.Signal(syscall.SIGSTOP)
		defer b.Signal(syscall.SIGCONT)
		b.Await("pause", func() bool { // the signal takes a moment to stop every thread
			pid, _ := syscall.Wait4(b.PID(), nil, syscall.WUNTRACED|syscall.WNOHANG, nil)
			return pid == b.PID()
		})
	}
	snapshot := filepath.Join(b.t.TempDir(), "data")
	b.replace(snapshot, b.Data)
	return snapshot
}

// RestoreDataDir replaces one directory of a stopped broker's data with that of a snapshot; "." is
// all.
func (b *Broker) RestoreDataDir(snapshot, dir string) {
	b.t.Helper()
	b.replace(filepath.Join(b.Data, dir), filepath.Join(snapshot, dir))
}

// replace uses cp, which keeps the holes, modes and times of files.
func (b *Broker) replace(dir, with string) {
	b.t.Helper()
	if err := os.RemoveAll(dir); err != nil {
		b.t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", with, dir).CombinedOutput(); err != nil {
		b.t.Fatalf("copy %s: %v\n%s", with, err, out)
	}
}

// LogDir returns the log directory of a broker that has only one.
func (b *Broker) LogDir() string {
	for _, setting := range slices.Backward(b.o.Settings) {
		if dir, ok := strings.CutPrefix(setting, "log.dirs="); ok {
			return dir
		}
	}
	return filepath.Join(b.Data, "log")
}

// Reboot simulates a reboot of a killed broker's machine. It changes the boot id that the last run
// recorded, because changing the kernel's boot id requires root.
func (b *Broker) Reboot() {
	b.t.Helper()
	dir := b.LogDir()
	run, err := dirstate.ReadStartupRecord(vfs.OS(), dir)
	if run == nil {
		b.t.Fatalf("%s records no run: %v", dir, err)
	}
	run.Boot = rand.Text()
	if err := run.Write(vfs.OS(), dir); err != nil {
		b.t.Fatal(err)
	}
}

// DetectedMetadataRollback reports whether the process has exited because it found that the
// metadata was rolled back.
func (b *Broker) DetectedMetadataRollback() bool {
	if b.Running() || b.AwaitExit() <= 0 {
		return false
	}
	output := b.Log()[b.logStart:]
	return strings.Contains(output, "metadata has gone back") && strings.Contains(output, "kctl cluster recover")
}

var lastEntry = regexp.MustCompile(`entry\s+(\d+)`)

// RecoverMetadata follows the manual's recovery procedure for a stopped cluster. It recovers the
// candidate with the highest entry number, and returns it. Every other broker loses its metadata
// and keeps its logs.
func (c *Cluster) RecoverMetadata(candidates ...*Broker) (survivor *Broker) {
	c.t.Helper()
	highest := -1
	for _, b := range candidates {
		plan := c.MustKctl("cluster", "recover", "--data", b.Data, "--dry-run")
		found := lastEntry.FindStringSubmatch(plan)
		if found == nil {
			c.t.Fatalf("the plan has no entry number:\n%s", plan)
		}
		if entry, _ := strconv.Atoi(found[1]); entry > highest {
			survivor, highest = b, entry
		}
	}
	c.MustKctl("cluster", "recover", "--data", survivor.Data, "--yes")
	for _, b := range c.Brokers {
		if b == survivor {
			continue
		}
		raft, identity := filepath.Join(b.Data, "raft"), filepath.Join(b.Data, "cluster.json")
		if err := errors.Join(os.RemoveAll(raft), os.RemoveAll(identity)); err != nil {
			c.t.Fatal(err)
		}
	}
	return survivor
}

// EndRetentionGracePeriod applies backdate.SegmentsPastGracePeriod to the broker's data directory,
// or to its log.dirs.
func (b *Broker) EndRetentionGracePeriod() (err error) {
	dirs := b.Data
	for _, s := range b.o.Settings {
		if value, ok := strings.CutPrefix(s, "log.dirs="); ok {
			dirs = value
		}
	}
	for dir := range strings.SplitSeq(dirs, ",") {
		err = errors.Join(err, backdate.SegmentsPastGracePeriod(vfs.OS(), dir))
	}
	return err
}

// EndRetentionGracePeriod calls Broker.EndRetentionGracePeriod for every broker.
func (c *Cluster) EndRetentionGracePeriod() {
	c.t.Helper()
	for _, b := range c.Brokers {
		if err := b.EndRetentionGracePeriod(); err != nil {
			c.t.Fatal(err)
		}
	}
}

// AwaitJournalInUse calls write, which produces a record to this broker, until the journal of its
// log directory is in use. A broker prepares the journal only after the first record.
func (b *Broker) AwaitJournalInUse(write func()) {
	b.Await("use its journal", func() bool {
		write()
		return b.Metric("karst_storage_journal_bytes") > 0
	})
}

// ReplayJournal replays and removes the journal of a killed broker. Otherwise the replay at startup
// would undo a test's changes to the newest records in the segments.
func (b *Broker) ReplayJournal() {
	if err := inspect.ReplayJournal(vfs.OS(), b.LogDir()); err != nil {
		b.t.Fatal(err)
	}
}
