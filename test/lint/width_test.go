package lint

import (
	"go/ast"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// New code is wrapped at 120 columns. Only a line that is far wider fails a test.
const (
	maxColumns   = 160
	proseColumns = 100
)

func TestLinesStayNarrow(t *testing.T) {
	for _, s := range slices.DeleteFunc(allSources(t), source.isGenerated) {
		for n, line := range s.breakableLines() {
			if width := utf8.RuneCountInString(line); width > maxColumns {
				t.Errorf("%s:%d has %d columns: wrap code at 120, and comments at 100", s.path, n, width)
			}
		}
	}
}

// breakableLines omits directives and raw strings, which a line break would change.
func (s source) breakableLines() map[int]string {
	lines := map[int]string{}
	for i, line := range strings.Split(s.text, "\n") {
		if len(line) > maxColumns && !strings.HasPrefix(line, "//go:") {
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

// Generated pages, tables, code blocks, commands for tests and lines with a long link may be wider.
func TestProseStaysNarrow(t *testing.T) {
	tree := os.DirFS(root)
	top, _ := fs.Glob(tree, "*.md") // the patterns are valid
	docs, _ := fs.Glob(tree, "docs/*.md")
	generated := []string{"kctl.md", "kafka-tools.md", "findings.md", "configuration.md", "metrics.md"}
	for _, page := range append(top, docs...) {
		if slices.Contains(generated, path.Base(page)) {
			continue
		}
		text, err := fs.ReadFile(tree, page)
		if err != nil {
			t.Fatal(err)
		}
		inBlock, inStaging := false, false
		for i, line := range strings.Split(string(text), "\n") {
			trimmed := strings.TrimSpace(line)
			inBlock = inBlock != strings.HasPrefix(trimmed, "```")
			inStaging = (inStaging || strings.HasPrefix(trimmed, "<!-- staging")) && !strings.HasSuffix(trimmed, "-->")
			prose := !inBlock && !inStaging && !strings.HasPrefix(trimmed, "|") && !strings.Contains(line, "://")
			if width := utf8.RuneCountInString(line); prose && width > proseColumns {
				t.Errorf("%s:%d has %d columns, more than %d", page, i+1, width, proseColumns)
			}
		}
	}
}
