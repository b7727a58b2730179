//go:build zones && linux

package zones

import (
	"cmp"
	"flag"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/test/internal/perfpage"
)

var pagePath = flag.String("page", "", "the performance page to write into; without it, results are only logged")

// The blocks of the page.
const (
	stallTable     = "zones-stalls"
	restartTable   = "zones-return"
	detectionTable = "zones-naming"
	medianTable    = "zones-median"
	stressTable    = "zones-strain"
	clientTable    = "zones-clients"
)

const kafkaColumn = "Kafka, 3 brokers"

// cell is the position of a measurement in the page. The rows and columns must exist already, and
// each cell has a value for both sides.
type cell struct{ table, row, column, side string }

// missedMark follows a measurement that missed its target. It appears in the log, but not on the
// page.
const missedMark = " (missed)"

func marked(measurement string, missed bool) string {
	if missed {
		return measurement + missedMark
	}
	return measurement
}

// publish logs a measurement, and with -page writes it into the page. Several runs may share the
// page.
func publish(t *testing.T, at cell, measurement string) {
	t.Logf("figure %q: %s", at, measurement)
	if *pagePath == "" {
		return
	}
	file, err := os.Open(*pagePath)
	must(t, err)
	defer func() { _ = file.Close() }()
	must(t, unix.Flock(int(file.Fd()), unix.LOCK_EX))
	page, err := io.ReadAll(file)
	must(t, err)
	lines := perfpage.ParseTable(string(page), at.table)
	row := slices.IndexFunc(lines, func(line []string) bool { return line[0] == at.row })
	if row < 0 || !slices.Contains(lines[0], at.column) {
		t.Fatalf("the page has no cell %q", at)
	}
	text := &lines[row][slices.Index(lines[0], at.column)]
	sides := strings.Split(cmp.Or(*text, "– / –"), " / ")
	sides[slices.Index(bothSides, at.side)] = strings.TrimSuffix(measurement, missedMark)
	*text = strings.Join(sides, " / ")
	must(t, perfpage.ReplaceBlock(*pagePath, at.table, perfpage.FormatTable(lines)))
}
