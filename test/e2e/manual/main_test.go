// Package manual runs the commands of the manual's pages against broker processes, mostly on
// simulated machines. The tests of host names are here because they need the same machines. Tests
// that need systemd have the build tag ostest (scripts/systemd.sh).
package manual

import (
	"os"
	"testing"

	"github.com/karstlog/karst/test/internal/proc"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }
