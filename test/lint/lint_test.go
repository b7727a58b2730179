// Package lint tests the project rules that the compiler does not check, such as the layering of
// imports, pure packages, the quoting of names in printed commands, and the names and terms in
// comments and documents.
package lint

import (
	"go/ast"
	"testing"
)

const (
	module = "github.com/karstlog/karst"
	root   = "../.."
)

func TestNothingIsWrittenThroughAMemoryMapping(t *testing.T) {
	for _, s := range sources(t) {
		ast.Inspect(s.file, func(n ast.Node) bool {
			if x, ok := n.(*ast.SelectorExpr); ok && x.Sel.Name == "PROT_WRITE" {
				t.Errorf("%s: a store into a mapping on a full disk is SIGBUS", s.fset.Position(n.Pos()))
			}
			return true
		})
	}
}

func TestNoInitAndNoPanicGuards(t *testing.T) {
	recovers := map[string]bool{"protocol": true, "internal/util/vfs": true, "cluster/quorum": true, "internal/schema/proto": true}
	for _, s := range sources(t) {
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Name.Name == "init" && n.Recv == nil {
					t.Errorf("%s: init function", s.fset.Position(n.Pos()))
				}
			case *ast.CallExpr:
				if f, ok := n.Fun.(*ast.Ident); ok && f.Name == "recover" && !recovers[s.pkg] {
					t.Errorf("%s: recover outside the decoder of frames, mapped reads and the opening of the Raft store", s.fset.Position(n.Pos()))
				}
			}
			return true
		})
	}
}

func TestEveryPackageHasAPackageComment(t *testing.T) {
	documented := map[string]bool{}
	all := map[string]bool{}
	for _, s := range sources(t) {
		all[s.pkg] = true
		if s.file.Doc != nil {
			documented[s.pkg] = true
		}
	}
	for pkg := range all {
		if !documented[pkg] {
			t.Errorf("package %s has no package comment", pkg)
		}
	}
}
