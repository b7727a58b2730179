package compare

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/karstlog/karst/test/internal/perfpage"
)

var pagePath = flag.String("page", "", "the performance page to write into; without it, results are only logged")

// summarize writes the README's table, if there is a page. It is made from the page's rows, so that
// it stays whole when only one table is measured again.
func summarize(t testing.TB) {
	if *pagePath == "" {
		return
	}
	path := filepath.Join(filepath.Dir(*pagePath), "..", "README.md")
	if err := perfpage.ReplaceBlock(path, "headline", headline(readFile(t, *pagePath))); err != nil {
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
type row struct{ workload, metric, ours, kafka string }

// rowsOf returns the rows of one of the page's blocks.
func rowsOf(page, block string) (rows []row) {
	workload := ""
	for _, cells := range perfpage.ParseTable(page, block) {
		workload = cmp.Or(cells[0], workload)
		rows = append(rows, row{workload, cells[1], cells[2], cells[3]})
	}
	return rows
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
