package soak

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

var withMutants = flag.Bool("mutants", false, "also run the soak test with deliberately faulty binaries")

// mutants are the deliberately faulty binaries. Each gets a run with only the requirements that
// expose its fault, and a full run includes all of those. The names come from testdata/mutant.sh,
// and those with the prefix "mutant-" from test/mutants/patches.
var mutants = []struct {
	name      string
	invariant invariant
	requires  string
	text      string // the run continues until a violation contains it
}{
	{"trims-another-topic-too", invDurability, "trim,drain a broker", ""},
	{"mutant-own-default-in-effect", invDurability, "a broker loses its settings", ""},
	// The standby may show this fault first, which violates another invariant.
	{"mutant-stable-offset-ignores-txns", invDurability, "compaction,a tombstone is deleted,a backup is deleted", "main: "},
	{"grants-too-much", invDurability, "grant", "nobody has granted"},
	{"mutant-retry-stored-again", invDurability, "grant", "duplicate"},
	{"mutant-fsync-ignored", invDurability, "the site loses power", ", acknowledged at"},
	{"mutant-share-delay-ignored", invDurability, "workers,deployments", "before its delay"},
	{"mutant-share-accept-releases", invDurability, "workers,deployments", "although it is accepted"},

	{"never-waits", invAccurateStatus, "the largest zone is lost", "has not waited"},
	{"ignores-backup-verify", invAccurateStatus, "restore a new backup", "lacks an object"},
	{"always-caught-up", invAccurateStatus, "pause the mirror", ""},
	{"always-equal", invAccurateStatus, "pause the mirror", ""},
	{"calls-old-backup-new", invAccurateStatus, "a backup,restore a new backup", ""},
	{"ignores-backup-delete", invAccurateStatus, "restore a new backup", ""},
	{"ignores-mirror-pause", invAccurateStatus, "pause the mirror", ""},
	{"ignores-topic-trim", invAccurateStatus, "trim", ""},
	{"ignores-topic-alter", invAccurateStatus, "change a policy", ""},
	{"ignores-topic-delete", invAccurateStatus, "create a topic again", ""},
	{"ignores-acl-delete", invAccurateStatus, "revoke", ""},
	{"ignores-group-delete", invAccurateStatus, "delete a group", ""},
	{"ignores-broker-drain", invAccurateStatus, "drain a broker", ""},
	{"ignores-cluster-rotate", invAccurateStatus, "rotate the CA", ""},

	{"always-healthy", invUsability, "two zones are lost", ""},

	{"doctor-finds-nothing", invAlarms, "the largest zone is lost", ""},
	{"doctor-always-warns", invAlarms, "trim", ""},

	{"starts-only-once", invRecovery, "restart", ""},
	{"mutant-sync-skipped", invRecovery, "the site loses power", ""}, // no broker can read its own files
	{"has-no-broker-drain", invRecovery, "drain a broker", ""},

	{"never-compacts", invBoundedGrowth, "compaction", ""},
	{"mutant-retention-never-runs", invBoundedGrowth, "retention", ""},
	{"mutant-connection-leaves-a-goroutine", invBoundedGrowth, "churn clients", ""},

	{"keeps-impaired-leaders", invAvailability, "a port is closed", ""},

	{"never-notifies", invNotifications, rejectionReportedStep, ""},
	{"notifies-immediately", invNotifications, "restart,the largest zone is lost", ""},
}

func TestEachInvariantHasAMutant(t *testing.T) {
	uncovered := slices.Clone(invariants)
	for _, b := range mutants {
		uncovered = slices.DeleteFunc(uncovered, func(c invariant) bool { return c == b.invariant })
		if _, err := newPlan(b.requires); err != nil {
			t.Errorf("%s: %v", b.name, err)
		}
	}
	if len(uncovered) > 0 {
		t.Errorf("no mutant violates %q", uncovered)
	}
}

func requireMutantsFlag(t *testing.T) {
	testkit.Slow(t)
	if !*withMutants {
		t.Skip("slow: `make soak-mutants` runs it")
	}
	if !network.InHubNamespace() {
		testkit.SkipOrFail(t, "this test needs root")
	}
}

// requireViolation runs the soak test until a violation contains a text, and requires that it
// violates the given invariant.
func requireViolation(t *testing.T, binary, requires string, c invariant, text string) {
	matches := func(r violation) bool { return strings.Contains(r.text, text) }
	l := newSoakRun(t, binary, requires, 0)
	l.stopsAt = matches
	l.run(t, *seed)
	if l.inconclusive != "" {
		t.Fatalf("INCONCLUSIVE, because the test was starved of CPU time: %s", l.inconclusive)
	}
	if i := slices.IndexFunc(l.violations, matches); i < 0 || l.violations[i].invariant != c {
		t.Fatalf("want a violation of invariant %s, got %q", c, l.violations)
	}
}

func TestMutantsViolateInvariants(t *testing.T) {
	requireMutantsFlag(t)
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
	for _, b := range mutants {
		link("testdata/mutant.sh", b.name)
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
			requireViolation(t, filepath.Join(dir, b.name), b.requires, b.invariant, b.text)
		})
	}
}
