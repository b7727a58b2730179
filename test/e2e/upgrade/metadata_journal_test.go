package upgrade

import (
	"crypto/sha256"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

const journalAdvice = "Start the newer release once and stop it cleanly"

func awaitMetadataJournal(b *proc.Broker) {
	b.Await("use the journal of the metadata log", func() bool {
		id, _ := os.ReadFile(filepath.Join(b.Data, "raft", "server-id"))
		return strings.Contains(string(id), journalAdvice)
	})
}

// hashFiles returns a hash of each file below dir. It leaves out lock files, which name their last
// holder.
func hashFiles(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	hashes := map[string][sha256.Size]byte{}
	e2ekit.NoError(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || strings.HasSuffix(path, ".lock") {
			return err
		}
		content, err := os.ReadFile(path)
		hashes[path] = sha256.Sum256(content)
		return err
	}))
	return hashes
}

// requireJournalRejected checks that a release neither starts nor recovers a killed broker.
func requireJournalRejected(t *testing.T, b *proc.Broker, released string) {
	t.Helper()
	before := hashFiles(t, b.Data)
	b.SetBinary(released)
	e2ekit.RequireText(t, b.ExpectStartFailure(), journalAdvice)
	for _, mode := range []string{"--yes", "--dry-run", "--forget-cluster --yes"} {
		args := append(strings.Fields("cluster recover "+mode), "--data", b.Data)
		out, err := exec.Command(released, args...).CombinedOutput()
		if err == nil {
			t.Errorf("cluster recover %s has succeeded", mode)
		}
		e2ekit.RequireText(t, string(out), journalAdvice)
	}
	if d := cmp.Diff(before, hashFiles(t, b.Data)); d != "" {
		t.Errorf("the release has changed the data directory:\n%s", d)
	}
	b.SetBinary(proc.Binary(t))
}

func TestPreviousReleaseRejectsTheMetadataJournalUntilACleanShutdown(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	b := proc.New(t, proc.Options{})
	b.Start()
	awaitMetadataJournal(b)
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "t", 1)
	e2ekit.Produce(t, cl, "t", 0, 10, 10)
	b.Kill()
	requireJournalRejected(t, b, released)

	b.Start()
	b.Stop()
	b.SetBinary(released)
	b.Start()
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "t"), 10)
}

func TestClusterRollsBackToThePreviousReleaseAfterACrash(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	c := proc.NewCluster(t, 3)
	c.Start()
	for _, b := range c.Brokers {
		awaitMetadataJournal(b)
	}
	cl := e2ekit.Client(t, c.Brokers[0].Addr)
	c.MustKctl("topic", "create", "newest", "--partitions", "1")
	e2ekit.Produce(t, cl, "newest", 0, 10, 10)
	c.MustKctl("topic", "create", "busy", "--partitions", "1")
	for _, b := range c.Brokers {
		b.AwaitJournalInUse(func() { e2ekit.Produce(t, cl, "busy", 0, 1, 10) })
	}
	c.Kill()
	for _, b := range c.Brokers {
		requireJournalRejected(t, b, released)
	}

	for _, b := range c.Brokers { // one at a time, so that none has a quorum
		from := len(b.Log())
		b.StartWithoutWaiting()
		b.Await("wait for a quorum", func() bool { return strings.Contains(b.Log()[from:], "broker is not ready yet") })
		b.Stop()
	}
	c.SetBinary(released)
	c.Start()
	e2ekit.RequireNumbers(t, e2ekit.Read(t, c.Brokers[0].Addr, "newest"), 10)
}
