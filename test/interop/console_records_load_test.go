//go:build consoleload

package interop

import (
	"flag"
	"fmt"
	"testing"
)

var (
	loadRecords    = flag.Int("load-records", 10_000_000, "records of 100 bytes in TestConsoleFindsAKeyAmongMillionsOfRecords")
	loadPartitions = flag.Int("load-partitions", 12, "partitions of their topic")
)

// TestConsoleFindsAKeyAmongMillionsOfRecords measures time, so it needs an idle machine. The key is
// in the oldest record, which the search reaches last.
func TestConsoleFindsAKeyAmongMillionsOfRecords(t *testing.T) {
	c := startRecordsConsole(t)
	c.kctl("", fmt.Sprint("topic create big -p ", *loadPartitions))
	c.kctl("needle\n", "produce big -k customer-17")
	c.kctl("", fmt.Sprint("produce big --gen size=100,keys=1000000 --repeat ", *loadRecords-1))
	c.browse("timed")
}
