package tidy

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
)

const (
	maxLines   = 600
	maxMethods = 60
)

// largeTypes are the types above maxMethods. A number may only go down, and no type may be added.
var largeTypes = map[string]int{
	"cluster/controller.View":   69,
	"cluster/metadata.Image":    73,
	"cluster/quorum.Quorum":     89,
	"cluster/replica.Partition": 89,
	"group.Group":               87,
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
