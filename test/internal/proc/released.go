package proc

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// release is a released version of Karst. Several releases can have the same cluster level.
type release struct {
	version, commit string
	level           int                    // the highest cluster level that it supports
	path            func() (string, error) // builds its kctl on first use
}

// releases are all released versions, oldest first. The environment variable can name an existing
// binary, for a checkout without git history.
var releases = []release{
	newRelease("0.1.0", "3b7efb8", 1, "KCTL_RELEASED"),
	newRelease("0.2.0", "603f0a9", 2, "KCTL_RELEASED_LEVEL_2"),
	newRelease("0.3.0", "eb398c0c", 3, "KCTL_RELEASED_LEVEL_3"),
	newRelease("0.4.0", "c31f508b", 4, "KCTL_RELEASED_LEVEL_4"),
	newRelease("0.5.0", "9cf08b46", 5, "KCTL_RELEASED_LEVEL_5"),
	newRelease("0.6.0", "b934a3fd", 6, "KCTL_RELEASED_LEVEL_6"),
	newRelease("0.7.0", "bd831148", 6, "KCTL_RELEASED_0_7_0"),
	newRelease("0.8.0", "3aa8816c", 6, "KCTL_RELEASED_0_8_0"),
}

func newRelease(version, commit string, level int, variable string) release {
	return release{version, commit, level, releasedBinary(commit, variable)}
}

func newestVersion() string { return releases[len(releases)-1].version }

var errNoHistory = errors.New("this test builds a release from git history, which is missing")

func releasedBinary(commit, variable string) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		if path := os.Getenv(variable); path != "" {
			return path, nil
		}
		// The module is asked for by name, because test/interop is a module of its own.
		root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/karstlog/karst").Output()
		if err != nil {
			return "", fmt.Errorf("find the module: %w", err)
		}
		var stderr strings.Builder
		cmd := exec.Command(filepath.Join(strings.TrimSpace(string(root)), "scripts", "released.sh"), commit)
		cmd.Stderr = &stderr
		path, err := cmd.Output()
		if cmd.ProcessState.ExitCode() == 3 {
			return "", fmt.Errorf("%w: run `git fetch --unshallow`, or set %s to kctl of %s", errNoHistory, variable, commit)
		} else if err != nil {
			return "", fmt.Errorf("build kctl of %s, or set %s to it: %w\n%s", commit, variable, err, stderr.String())
		}
		return strings.TrimSpace(string(path)), nil
	})
}

// Released is the path of the first release's kctl, which has cluster level 1.
func Released(t testing.TB) string {
	t.Helper()
	return Release(t, "0.1.0")
}

// Release returns the path of the kctl of a released version, such as "0.6.0". Use it for a test
// that depends on the behaviour of that version. scripts/released.sh builds the binary, which takes
// minutes, so the test is a slow one.
//
// With NEWEST_RELEASE_ONLY=1, a test that asks for any release but the newest is skipped. It runs
// in `make test-releases`, which selects tests by name.
func Release(t testing.TB, version string) string {
	t.Helper()
	if name, _, _ := strings.Cut(t.Name(), "/"); !strings.Contains(name, "Release") && !strings.Contains(name, "Upgrade") {
		t.Fatal("the name of a test that runs a release must contain Release or Upgrade")
	}
	i := slices.IndexFunc(releases, func(r release) bool { return r.version == version })
	if i < 0 {
		t.Fatalf("%q is not a released version", version)
	}
	testkit.Slow(t)
	if version != newestVersion() && os.Getenv("NEWEST_RELEASE_ONLY") == "1" {
		t.Skip("slow: `make test-releases` runs it")
	}
	path, err := releases[i].path()
	if errors.Is(err, errNoHistory) {
		testkit.Unable(t, "%v", err)
	} else if err != nil {
		t.Fatal(err)
	}
	return path
}

// LastRelease returns the version of the newest release, and the path of its kctl.
func LastRelease(t testing.TB) (version, path string) {
	t.Helper()
	return newestVersion(), Release(t, newestVersion())
}

// IsReleased reports whether `kctl version` has printed the number of a release. A suffix does not
// count, because some were released with -dev.
func IsReleased(version string) bool {
	number, _, _ := strings.Cut(strings.TrimPrefix(version, "v"), "-")
	for _, r := range releases {
		if r.version == number {
			return true
		}
	}
	return false
}

// EachRelease runs a subtest with the kctl of each release.
func EachRelease(t *testing.T, test func(t *testing.T, released string)) {
	EachReleaseFrom(t, 1, func(t *testing.T, released string, _ int) { test(t, released) })
}

// EachReleaseFrom runs a subtest for each release whose cluster level is at least first. The test
// also gets the release's level.
func EachReleaseFrom(t *testing.T, first int, test func(t *testing.T, released string, level int)) {
	for _, r := range releases {
		if r.level >= first {
			t.Run(r.commit, func(t *testing.T) { test(t, Release(t, r.version), r.level) })
		}
	}
}

// SetBinary replaces the broker's binary from the next start on.
func (b *Broker) SetBinary(path string) { b.o.Binary = path }
