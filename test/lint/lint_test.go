// Package lint tests the project rules that the compiler does not check, such as the layering of
// imports, pure packages, the quoting of names in printed commands, and the names and terms in
// comments and messages.
//
// Each rule is a check function. Its test runs it on the repository, and on small files that
// violate the rule; see enforce.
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
	enforce(t, checkMappings, sources(t), violation{"storage/x.go", "const c = unix.PROT_WRITE", "SIGBUS"})
}

func checkMappings(r *report, files []source) {
	for _, s := range files {
		for n := range ast.Preorder(s.file) {
			if x, ok := n.(*ast.SelectorExpr); ok && x.Sel.Name == "PROT_WRITE" {
				r.addf("%s: a store into a mapping on a full disk is SIGBUS", s.position(n))
			}
		}
	}
}

// mayRecover lists the packages that may call recover: for decoding requests, reading mapped files,
// opening the Raft store and compiling Protobuf schemas.
var mayRecover = []string{"protocol", "internal/util/vfs", "cluster/quorum", "internal/schema/proto"}

func TestNoInitAndNoPanicGuards(t *testing.T) {
	enforce(t, checkInitAndRecover, sources(t),
		violation{"storage/x.go", "func init() {}", "init function"},
		violation{"storage/x.go", "func f() { recover() }", "recover in a package"},
		violation{"protocol/x.go", "func f() {}", "`protocol` matches nothing"})
}

func checkInitAndRecover(r *report, files []source) {
	allowed := newExceptions(mayRecover...)
	for _, s := range files {
		for n := range ast.Preorder(s.file) {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Name.Name == "init" && n.Recv == nil {
					r.addf("%s: init function", s.position(n))
				}
			case *ast.CallExpr:
				if f, ok := n.Fun.(*ast.Ident); ok && f.Name == "recover" && !allowed.match(s.pkg) {
					r.addf("%s: recover in a package that is not in mayRecover", s.position(n))
				}
			}
		}
	}
	allowed.reportUnused(r, "mayRecover")
}

func TestEveryPackageHasAPackageComment(t *testing.T) {
	enforce(t, checkPackageComments, sources(t), violation{"storage/x.go", "", "storage has no package comment"})
}

func checkPackageComments(r *report, files []source) {
	documented := map[string]bool{}
	for _, s := range files {
		documented[s.pkg] = documented[s.pkg] || s.file.Doc != nil
	}
	for pkg, ok := range documented {
		if !ok {
			r.addf("package %s has no package comment", pkg)
		}
	}
}
