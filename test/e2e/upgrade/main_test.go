// Package upgrade tests upgrades from earlier releases, and rollbacks to them, with broker
// processes. An upgrade test that needs a fixture of test/e2e/process or test/e2e/manual is in that
// package. `make test-releases` runs all of them.
package upgrade

import (
	"os"
	"testing"

	"github.com/karstlog/karst/test/internal/proc"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }
