package compare

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/karstlog/karst/test/internal/perfpage"
)

var pagePath = flag.String("page", "", "the performance page to write into; without it, figures are only logged")

// summarize writes the chart and the README's table, if there is a page. They are made from the
// page's rows, so that they stay whole when only one table is measured again.
func summarize(t testing.TB) {
	if *pagePath == "" {
		return
	}
	page, docs := readFile(t, *pagePath), filepath.Dir(*pagePath)
	charted := slices.DeleteFunc(rowsOf(page, "sustained", "workloads", "everyday", "slow"), func(r row) bool {
		// The MB/s of a workload would repeat the bar of its records/s.
		return r.figure == "MB/s" || isCost(r.figure) && !strings.HasPrefix(r.figure, "CPU")
	})
	if err := os.WriteFile(filepath.Join(docs, "performance.svg"), []byte(chart(charted)), 0o644); err != nil {
		t.Error(err)
	}
	if err := perfpage.Rewrite(filepath.Join(docs, "..", "README.md"), "headline", headline(page)); err != nil {
		t.Error(err)
	}
}

func readFile(t testing.TB, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// row is a line of a resultsTable.
type row struct {
	workload, figure, ours, kafka string
	low, mid, high                float64 // ratios
}

// rowsOf returns the rows of the page's blocks with these names.
func rowsOf(page string, blocks ...string) (rows []row) {
	for _, name := range blocks {
		workload := ""
		for _, cells := range perfpage.Table(page, name) {
			if len(cells) < 6 {
				continue
			}
			workload = cmp.Or(cells[0], workload)
			low, high, _ := strings.Cut(cells[5], "–")
			rows = append(rows, row{workload, cells[1], cells[2], cells[3], number(low), number(cells[4]), number(high)})
		}
	}
	return rows
}

// number reads a figure of the page, and returns 0 for any other text.
func number(text string) float64 {
	v, _ := strconv.ParseFloat(strings.ReplaceAll(strings.Trim(text, "*> "), ",", ""), 64)
	return v
}

// lead returns how many times better than Kafka Karst is: at least, in the median and at most.
func (r row) lead() (low, mid, high float64) {
	if isCost(r.figure) {
		return 1 / r.high, 1 / r.mid, 1 / r.low
	}
	return r.low, r.mid, r.high
}

// bullet writes an item of a list in lines of at most 100 columns.
func bullet(format string, args ...any) string {
	text, line := "", "-"
	for word := range strings.FieldsSeq(fmt.Sprintf(format, args...)) {
		if utf8.RuneCountInString(line+" "+word) > 100 {
			text, line = text+line+"\n", " "
		}
		line += " " + word
	}
	return text + line + "\n"
}
