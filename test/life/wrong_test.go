package life

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

var withWrong = flag.Bool("wrong", false, "also live with the binaries that are wrong on purpose")

// wrongBinaries each get a life of only what shows their fault. A full life requires all of that.
// The names are those of testdata/wrong.sh, and after "mutant-" those of test/mutants/patches.
var wrongBinaries = []struct {
	name     string
	claim    claim
	requires string
	text     string // the life goes on until a refutation contains it
}{
	{"trims-another-topic-too", keeps, "trim,drain a broker", ""},
	{"mutant-own-default-in-force", keeps, "a broker lacks its settings", ""},
	// The standby may show this one first, which refutes another claim.
	{"mutant-stable-offset-ignores-txns", keeps, "compaction,a tombstone goes,a backup goes", "main: "},
	{"grants-too-much", keeps, "grant", "nobody has granted"},
	{"mutant-retry-stored-again", keeps, "grant", "duplicate"},
	{"mutant-fsync-ignored", keeps, "the site loses power", ", acknowledged at"},
	{"mutant-share-delay-ignored", keeps, "workers,deployments", "before its delay"},
	{"mutant-share-accept-releases", keeps, "workers,deployments", "although it is accepted"},

	{"never-waits", truthful, "the largest zone is lost", "has not waited"},
	{"ignores-backup-verify", truthful, "restore a new backup", "lacks an object"},
	{"always-caught-up", truthful, "pause the mirror", ""},
	{"always-equal", truthful, "pause the mirror", ""},
	{"calls-old-backup-new", truthful, "a backup,restore a new backup", ""},
	{"ignores-backup-delete", truthful, "restore a new backup", ""},
	{"ignores-mirror-pause", truthful, "pause the mirror", ""},
	{"ignores-topic-trim", truthful, "trim", ""},
	{"ignores-topic-alter", truthful, "change a policy", ""},
	{"ignores-topic-delete", truthful, "create a topic again", ""},
	{"ignores-acl-delete", truthful, "revoke", ""},
	{"ignores-group-delete", truthful, "delete a group", ""},
	{"ignores-broker-drain", truthful, "drain a broker", ""},
	{"ignores-cluster-rotate", truthful, "rotate the authority", ""},

	{"always-healthy", usable, "two zones are lost", ""},

	{"doctor-finds-nothing", alarms, "the largest zone is lost", ""},
	{"doctor-always-warns", alarms, "trim", ""},

	{"starts-only-once", recovers, "restart", ""},
	{"mutant-sync-skipped", recovers, "the site loses power", ""}, // no broker can read its own files
	{"lacks-broker-drain", recovers, "drain a broker", ""},

	{"never-compacts", bounded, "compaction", ""},
	{"mutant-retention-never-runs", bounded, "retention", ""},
	{"mutant-connection-leaves-a-goroutine", bounded, "churn clients", ""},

	{"keeps-impaired-leaders", flows, "a port is closed", ""},

	{"never-notifies", notifies, refusalIsTold, ""},
	{"notifies-at-once", notifies, "restart,the largest zone is lost", ""},
}

func TestEachClaimHasAWrongBinary(t *testing.T) {
	unaimed := slices.Clone(claims)
	for _, b := range wrongBinaries {
		unaimed = slices.DeleteFunc(unaimed, func(c claim) bool { return c == b.claim })
		if _, err := newPlan(b.requires); err != nil {
			t.Errorf("%s: %v", b.name, err)
		}
	}
	if len(unaimed) > 0 {
		t.Errorf("no wrong binary is aimed at %q", unaimed)
	}
}

func needWrongFlag(t *testing.T) {
	testkit.Slow(t)
	if !*withWrong {
		t.Skip("slow: `make wronglife` runs it")
	}
	if !network.Joined() {
		testkit.Unable(t, "this test needs root")
	}
}

// demandRefuted lives until a refutation contains a text, and demands that it is one of the claim.
func demandRefuted(t *testing.T, binary, requires string, c claim, text string) {
	matches := func(r refutation) bool { return strings.Contains(r.text, text) }
	l := newLife(t, binary, requires, 0)
	l.endsAt = matches
	l.run(t, *seed)
	if l.notJudged != "" {
		t.Fatalf("NOT JUDGED, because the machine has starved the test: %s", l.notJudged)
	}
	if i := slices.IndexFunc(l.refuted, matches); i < 0 || l.refuted[i].claim != c {
		t.Fatalf("the life does not refute claim %s, but finds %q", c, l.refuted)
	}
}

func TestWrongBinariesAreRefuted(t *testing.T) {
	needWrongFlag(t)
	dir := t.TempDir()
	link := func(target, name string) {
		target, err := filepath.Abs(target)
		if err == nil {
			err = os.Symlink(target, filepath.Join(dir, name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	link(proc.Binary(t), "real")
	build := exec.Command("go", "run", "./test/mutants", "-kctl", filepath.Join(dir, "mutants"))
	build.Dir = "../.."
	built := sync.OnceValues(build.CombinedOutput)
	for _, b := range wrongBinaries {
		link("testdata/wrong.sh", b.name)
		mutant, isMutant := strings.CutPrefix(b.name, "mutant-")
		if isMutant {
			build.Args = append(build.Args, mutant)
		}
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			if isMutant {
				if out, err := built(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
			}
			demandRefuted(t, filepath.Join(dir, b.name), b.requires, b.claim, b.text)
		})
	}
}
