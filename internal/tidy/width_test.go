package tidy

import (
	"flag"
	"fmt"
	"go/ast"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// Code has 120 columns, comments and prose have 100. Older lines are wider, up to maxColumns. Their
// number in each folder and page stands in wideLines and may only fall.
const (
	codeColumns  = 120
	proseColumns = 100
	maxColumns   = 160
	wideLines    = "testdata/wide-lines.txt"
)

var update = flag.Bool("update", false, "lower the numbers in "+wideLines)

func TestLinesStayNarrow(t *testing.T) {
	wide := map[string]int{}
	for _, s := range slices.DeleteFunc(allSources(t), source.isGenerated) {
		for n, line := range s.breakableLines() {
			width, limit := utf8.RuneCountInString(line), codeColumns
			if strings.HasPrefix(strings.TrimSpace(line), "//") {
				limit = proseColumns
			}
			if width > maxColumns {
				t.Errorf("%s:%d has %d columns, more than %d", s.path, n, width, limit)
			} else if width > limit {
				wide[s.pkg]++
			}
		}
	}
	countWideProse(t, wide)

	allowed := readCounts(t)
	var lowered strings.Builder
	for _, name := range slices.Sorted(maps.Keys(wide)) {
		if wide[name] > allowed[name] {
			t.Errorf("%s has %d wide lines and may have %d: wrap new code at %d columns, comments and prose at %d",
				name, wide[name], allowed[name], codeColumns, proseColumns)
		}
		fmt.Fprintln(&lowered, name, wide[name])
	}
	if *update && !t.Failed() {
		if err := os.WriteFile(wideLines, []byte(lowered.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if !t.Failed() && !maps.Equal(wide, allowed) {
		t.Error("there are fewer wide lines now: run go test ./internal/tidy -update")
	}
}

// breakableLines leaves out directives, and raw strings, which a break would change.
func (s source) breakableLines() map[int]string {
	lines := map[int]string{}
	for i, line := range strings.Split(s.text, "\n") {
		if len(line) > proseColumns && !strings.HasPrefix(line, "//go:") {
			lines[i+1] = line
		}
	}
	for n := range ast.Preorder(s.file) {
		if lit, ok := n.(*ast.BasicLit); ok && lit.Value[0] == '`' {
			for line := s.fset.Position(lit.Pos()).Line; line <= s.fset.Position(lit.End()).Line; line++ {
				delete(lines, line)
			}
		}
	}
	return lines
}

// countWideProse leaves out generated pages, tables, code blocks and lines with a long link.
func countWideProse(t *testing.T, wide map[string]int) {
	tree := os.DirFS(root)
	top, _ := fs.Glob(tree, "*.md") // the patterns are valid
	docs, _ := fs.Glob(tree, "docs/*.md")
	for _, page := range append(top, docs...) {
		if slices.Contains([]string{"kctl.md", "configuration.md", "metrics.md"}, path.Base(page)) {
			continue
		}
		text, err := fs.ReadFile(tree, page)
		if err != nil {
			t.Fatal(err)
		}
		inBlock := false
		for line := range strings.SplitSeq(string(text), "\n") {
			trimmed := strings.TrimSpace(line)
			inBlock = inBlock != strings.HasPrefix(trimmed, "```")
			prose := !inBlock && !strings.HasPrefix(trimmed, "|") && !strings.Contains(line, "://")
			if prose && utf8.RuneCountInString(line) > proseColumns {
				wide[page]++
			}
		}
	}
}

func readCounts(t *testing.T) map[string]int {
	text, err := os.ReadFile(wideLines)
	if err != nil {
		t.Fatal(err)
	}
	counts := map[string]int{}
	for line := range strings.Lines(string(text)) {
		var name string
		var n int
		if _, err := fmt.Sscan(line, &name, &n); err != nil {
			t.Fatalf("%s: %q: %v", wideLines, line, err)
		}
		counts[name] = n
	}
	return counts
}
