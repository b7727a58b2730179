package proc

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// releases are all released versions, oldest first. A variable can name a binary, for a checkout
// without git history.
var releases = []struct {
	version, commit string
	path            func() (string, error)
}{
	{"0.1.0", "3b7efb8", releasedBinary("3b7efb8", "KCTL_RELEASED")},
	{"0.2.0", "603f0a9", releasedBinary("603f0a9", "KCTL_RELEASED_LEVEL_2")},
	{"0.3.0", "eb398c0c", releasedBinary("eb398c0c", "KCTL_RELEASED_LEVEL_3")},
	{"0.4.0", "c31f508b", releasedBinary("c31f508b", "KCTL_RELEASED_LEVEL_4")},
	{"0.5.0", "9cf08b46", releasedBinary("9cf08b46", "KCTL_RELEASED_LEVEL_5")},
	{"0.6.0", "b934a3fd", releasedBinary("b934a3fd", "KCTL_RELEASED_LEVEL_6")},
}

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
	return ReleasedAt(t, 1)
}

// ReleasedAt is the path of the kctl that was released with a cluster level. scripts/released.sh
// builds it, which takes minutes, so the test is a slow one.
//
// Only the newest release judges every change. With NEWEST_RELEASE_ONLY=1 a test of an older one is
// skipped, and `make test-releases` runs it. That target finds it by its name.
func ReleasedAt(t testing.TB, level int) string {
	t.Helper()
	if name, _, _ := strings.Cut(t.Name(), "/"); !strings.Contains(name, "Release") && !strings.Contains(name, "Upgrade") {
		t.Fatal("the name of a test that runs a release must contain Release or Upgrade")
	}
	testkit.Slow(t)
	if level < len(releases) && os.Getenv("NEWEST_RELEASE_ONLY") == "1" {
		t.Skip("slow: `make test-releases` runs it")
	}
	path, err := releases[level-1].path()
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
	return releases[len(releases)-1].version, ReleasedAt(t, len(releases))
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

// EachReleaseFrom is EachRelease from the cluster level first on. The test gets the level too.
func EachReleaseFrom(t *testing.T, first int, test func(t *testing.T, released string, level int)) {
	for level := first; level <= len(releases); level++ {
		t.Run(releases[level-1].commit, func(t *testing.T) { test(t, ReleasedAt(t, level), level) })
	}
}

// SetBinary replaces the broker's binary from the next start on.
func (b *Broker) SetBinary(path string) { b.o.Binary = path }
