// Package upgrade tests upgrades from earlier releases, rollbacks to them and the data that they
// stored, with broker processes.
//
// A test that is built on the private fixture of one mechanism, such as compaction, stays beside
// that mechanism's other tests in test/e2e/process or test/e2e/manual. General fixtures that several
// packages need are in test/internal/e2ekit. `make test-releases` runs the tests of all packages
// that use a release.
package upgrade

import (
	"os"
	"testing"

	"github.com/karstlog/karst/test/internal/proc"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }
