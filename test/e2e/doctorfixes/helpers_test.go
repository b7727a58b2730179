// Package doctorfixes tests that the fixes suggested by `kctl doctor` work. Each test causes a
// problem on broker processes, runs the fix exactly as it is printed, and continues as a user
// would.
//
// The tests use the names that are hardest to pass on a command line: "-a.b" looks like both a flag
// and a regular expression.
package doctorfixes

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }

// testCluster is a cluster of broker processes, with helpers that act as its operator.
type testCluster struct {
	*proc.Cluster
	t *testing.T
}

// newCluster creates n brokers without starting them.
func newCluster(t *testing.T, n int, settings ...string) testCluster {
	t.Helper()
	quick := []string{"offsets.topic.num.partitions=1", "log.retention.check.interval.ms=100"}
	return testCluster{proc.NewCluster(t, n, append(quick, settings...)...), t}
}

func startCluster(t *testing.T, n int, settings ...string) testCluster {
	t.Helper()
	s := newCluster(t, n, settings...)
	s.Start()
	s.AwaitHealth()
	return s
}

func (s testCluster) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// kctl runs a command whose arguments have no spaces.
func (s testCluster) kctl(line string) string {
	s.t.Helper()
	return s.MustKctl(strings.Fields(line)...)
}

// await repeats a command until it succeeds and prints a text.
func (s testCluster) await(line, text string) {
	s.t.Helper()
	testkit.AwaitCostly(s.t, func() error {
		out, printed, status := s.Kctl(strings.Fields(line)...)
		ok := status == 0 && strings.Contains(out, text)
		return testkit.ErrorUnless(ok, "kctl %s does not print %q:\n%s%s", line, text, out, printed)
	})
}

// restart restarts a broker with additional settings.
func (s testCluster) restart(id int, settings ...string) {
	s.t.Helper()
	b := s.Broker(id)
	b.Stop()
	b.AddSettings(settings...)
	b.Start()
}

// write produces each word as a batch of its own, to partition 0.
func (s testCluster) write(topic, words string) {
	s.t.Helper()
	for word := range strings.FieldsSeq(words) {
		s.MustShell("echo " + word + " | kctl produce -p 0 -- " + topic)
	}
}

// awaitRecords waits until the committed records of a topic are exactly these words.
func (s testCluster) awaitRecords(topic, words string) {
	s.t.Helper()
	testkit.AwaitCostly(s.t, func() error {
		out, printed, status := s.Kctl("consume", "-s", "start", "--exit", "--isolation", "read_committed", "--", topic)
		ok := status == 0 && slices.Equal(strings.Fields(out), strings.Fields(words))
		return testkit.ErrorUnless(ok, "the records of %s are not %q:\n%s%s", topic, words, out, printed)
	})
}

// hostDependentFindings are the findings that depend on the machine that runs the tests.
var hostDependentFindings = []string{"listener-loopback", "disk-filling", "clock-skew"}

// awaitNoFindings waits until the doctor reports no findings other than these ids, which shows that
// a fix has caused no new finding.
func (s testCluster) awaitNoFindings(but ...string) {
	s.t.Helper()
	testkit.AwaitCostly(s.t, func() error {
		out, printed, _ := s.Kctl("doctor", "-o", "json")
		var found []proc.Finding
		err := json.Unmarshal([]byte(out), &found)
		ok := err == nil && !slices.ContainsFunc(found, func(f proc.Finding) bool {
			return !slices.Contains(hostDependentFindings, f.ID) && !slices.Contains(but, f.ID)
		})
		return testkit.ErrorUnless(ok, "doctor finds something else:\n%s%s", out, printed)
	})
}

func (s testCluster) requireText(got, want string) {
	s.t.Helper()
	if !strings.Contains(got, want) {
		s.t.Fatalf("%q is not in:\n%s", want, got)
	}
}

// oddDirectory returns a directory whose name needs shell quoting.
func oddDirectory(t *testing.T) string { return oddDirectoryIn(t, t.TempDir()) }

func oddDirectoryIn(t *testing.T, parent string) string {
	t.Helper()
	dir := filepath.Join(parent, `Ann's  "$5" & more`)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}

// fillPlaceholders replaces the uppercase placeholders in a finding's fix with the user's values.
func fillPlaceholders(f proc.Finding, wordsAndValues ...string) proc.Finding {
	f.Fix = strings.NewReplacer(wordsAndValues...).Replace(f.Fix)
	return f
}
