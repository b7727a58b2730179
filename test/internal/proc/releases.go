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

// PreviousVersion is the only release that can run in one cluster with this build. The others are
// built only to write data that this build must open.
const PreviousVersion = "0.8.0"

// release is a released version of Karst. Several releases can have the same cluster level.
type release struct {
	version string
	level   int                    // the highest cluster level that the release supports
	path    func() (string, error) // builds its kctl on first use
}

// releases are all released versions, oldest first.
var releases = []release{
	newRelease("0.1.0", "3b7efb8", 1),
	newRelease("0.2.0", "603f0a9", 2),
	newRelease("0.3.0", "eb398c0c", 3),
	newRelease("0.4.0", "c31f508b", 4),
	newRelease("0.5.0", "9cf08b46", 5),
	newRelease("0.6.0", "b934a3fd", 6),
	newRelease("0.7.0", "bd831148", 6),
	newRelease("0.8.0", "3aa8816c", 6),
}

var errNoHistory = errors.New("this test builds a release from git history, which is missing")

// newRelease describes a release. A variable such as KCTL_RELEASED_0_8_0 can name an existing
// binary, for a checkout without git history.
func newRelease(version, commit string, level int) release {
	variable := "KCTL_RELEASED_" + strings.ReplaceAll(version, ".", "_")
	return release{version, level, sync.OnceValues(func() (string, error) {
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
	})}
}

// ReleaseBinary returns the path of the kctl of a released version, such as "0.6.0".
// scripts/released.sh builds the binary, which takes minutes, so the test is a slow one.
//
// With NEWEST_RELEASE_ONLY=1, a test that asks for any release but the previous one is skipped. It
// runs in `make test-releases`, which selects tests by name.
func ReleaseBinary(t testing.TB, version string) string {
	t.Helper()
	if name, _, _ := strings.Cut(t.Name(), "/"); !strings.Contains(name, "Release") && !strings.Contains(name, "Upgrade") {
		t.Fatal("the name of a test that runs a release must contain Release or Upgrade")
	}
	i := slices.IndexFunc(releases, func(r release) bool { return r.version == version })
	if i < 0 {
		t.Fatalf("%q is not a released version", version)
	}
	testkit.Slow(t)
	if version != PreviousVersion && os.Getenv("NEWEST_RELEASE_ONLY") == "1" {
		t.Skip("slow: `make test-releases` runs it")
	}
	path, err := releases[i].path()
	if errors.Is(err, errNoHistory) {
		testkit.SkipOrFail(t, "%v", err)
	} else if err != nil {
		t.Fatal(err)
	}
	return path
}

// PreviousReleaseBinary returns the path of the kctl of PreviousVersion.
func PreviousReleaseBinary(t testing.TB) string {
	t.Helper()
	return ReleaseBinary(t, PreviousVersion)
}

// EachRelease runs a subtest with the kctl and the cluster level of each release.
func EachRelease(t *testing.T, test func(t *testing.T, released string, level int)) {
	for _, r := range releases {
		t.Run(r.version, func(t *testing.T) { test(t, ReleaseBinary(t, r.version), r.level) })
	}
}

// SetBinary replaces the binary with which the broker is next started.
func (b *Broker) SetBinary(path string) { b.o.Binary = path }

// SetBinary replaces the binary with which all brokers are next started, and the kctl that the
// cluster's methods run. The kctl of this build supports no release older than the previous one.
func (c *Cluster) SetBinary(path string) {
	c.kctl = path
	for _, b := range c.Brokers {
		b.SetBinary(path)
	}
}

// Upgrade stops all running brokers, and then starts all brokers with this build.
func (c *Cluster) Upgrade() {
	c.t.Helper()
	c.Stop()
	c.SetBinary(Binary(c.t))
	c.Start()
}
