package tidy

import (
	"go/ast"
	"go/types"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	maxLines   = 600
	maxColumns = 160
	maxMethods = 60
)

// largeTypes are the types above maxMethods. A number may only go down, and no type may be added.
var largeTypes = map[string]int{
	"cluster/controller.View":   71,
	"cluster/metadata.Image":    73,
	"cluster/quorum.Quorum":     89,
	"cluster/replica.Partition": 89,
	"group.Group":               88,
	"node/settings.loader":      63,
}

func TestFilesStayReadable(t *testing.T) {
	for _, s := range sources(t) {
		if lines := strings.Count(s.text, "\n"); lines > maxLines {
			t.Errorf("%s has %d lines, more than %d", s.path, lines, maxLines)
		}
	}
}

func TestTypesDoNotGrow(t *testing.T) {
	methods := map[string]int{}
	for _, s := range sources(t) {
		for _, d := range s.file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv != nil {
				methods[s.pkg+"."+word.FindString(types.ExprString(f.Recv.List[0].Type))]++
			}
		}
	}
	for name, n := range methods {
		if limit := max(maxMethods, largeTypes[name]); n > limit {
			t.Errorf("%s has %d methods, more than %d: split off a type", name, n, limit)
		}
	}
	for name, limit := range largeTypes {
		if methods[name] < limit {
			t.Errorf("%s has only %d methods now: lower its entry in largeTypes", name, methods[name])
		}
	}
}

// Lines in a raw string are exempt: a break would change the string.
func TestLinesStayNarrow(t *testing.T) {
	for _, s := range slices.DeleteFunc(allSources(t), source.isGenerated) {
		raw := map[int]bool{}
		for n := range ast.Preorder(s.file) {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Value[0] == '`' {
				for line := s.fset.Position(lit.Pos()).Line; line <= s.fset.Position(lit.End()).Line; line++ {
					raw[line] = true
				}
			}
		}
		for i, line := range strings.Split(s.text, "\n") {
			if n := utf8.RuneCountInString(line); n > maxColumns && !raw[i+1] && !strings.HasPrefix(line, "//go:") {
				t.Errorf("%s:%d has %d columns, more than %d", s.path, i+1, n, maxColumns)
			}
		}
	}
}
