// Package tidy tests the rules that the compiler does not check: allowed imports, pure packages, sizes of files, types and
// lines, and names in comments and documents.
package tidy

import (
	"bufio"
	"fmt"
	"go/ast"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	module = "github.com/karstlog/karst"
	root   = "../.."
)

// rule is one row of the import table in docs/imports.md.
type rule struct {
	pure    bool
	imports []string // "everything" allows all
}

// table reads the rows `| package | pure | may import |`.
func table(t *testing.T) map[string]rule {
	t.Helper()
	f, err := os.Open(filepath.Join(root, "docs", "imports.md"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	rules := map[string]rule{}
	for s := bufio.NewScanner(f); s.Scan(); {
		line := s.Text()
		cells := strings.Split(line, "|")
		if len(cells) < 5 || strings.HasPrefix(cells[1], "-") || strings.TrimSpace(cells[1]) == "package" {
			continue
		}
		r := rule{pure: strings.TrimSpace(cells[2]) == "pure"}
		for _, p := range strings.Split(cells[3], ",") {
			if p = strings.Trim(strings.TrimSpace(p), "`"); p != "" && p != "–" {
				r.imports = append(r.imports, p)
			}
		}
		rules[strings.Trim(strings.TrimSpace(cells[1]), "`")] = r
	}
	return rules
}

// covers reports whether pattern names pkg; "a/..." names a and the packages below it.
func covers(pattern, pkg string) bool {
	parent, tree := strings.CutSuffix(pattern, "/...")
	return pkg == parent || tree && strings.HasPrefix(pkg, parent+"/")
}

func (r rule) allows(pkg string) bool {
	if slices.Contains(r.imports, "everything") || slices.ContainsFunc(r.imports, func(p string) bool { return covers(p, pkg) }) {
		return true
	}
	switch pkg { // every package may use the small internal ones
	case "internal/uuid", "internal/vfs", "internal/properties", "internal/tick", "internal/memory", "internal/lobby",
		"internal/pattern", "internal/failing":
		return true
	}
	return false
}

func TestImportsFollowTheTable(t *testing.T) {
	rules := table(t)
	seen := map[string]bool{}
	for _, s := range sources(t) {
		seen[s.pkg] = true
		r, ok := rules[s.pkg]
		if !ok {
			t.Errorf("%s: package %s has no row in docs/imports.md", s.path, s.pkg)
			continue
		}
		for _, i := range s.file.Imports {
			path, _ := strconv.Unquote(i.Path.Value)
			if path == module {
				path = module + "/karst"
			}
			pkg, own := strings.CutPrefix(path, module+"/")
			if own && !r.allows(pkg) {
				t.Errorf("%s imports %s, which its row in docs/imports.md does not allow", s.path, pkg)
			}
		}
	}
	for pkg := range rules {
		if !seen[pkg] {
			t.Errorf("docs/imports.md has a row for %s, which does not exist", pkg)
		}
	}
}

func TestPurePackagesStayPure(t *testing.T) {
	rules := table(t)
	banned := []string{"os", "net", "math/rand", "math/rand/v2", "crypto/rand", "syscall", "log/slog"}
	for _, s := range sources(t) {
		if !rules[s.pkg].pure {
			continue
		}
		for _, i := range s.file.Imports {
			if path, _ := strconv.Unquote(i.Path.Value); slices.Contains(banned, path) {
				t.Errorf("%s: a pure package imports %s", s.path, path)
			}
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.GoStmt:
				t.Errorf("%s: a pure package starts a goroutine", s.fset.Position(n.Pos()))
			case *ast.SelectorExpr:
				if x, ok := n.X.(*ast.Ident); ok && x.Name == "time" && slices.Contains([]string{"Now", "Since", "Sleep", "After", "NewTimer"}, n.Sel.Name) {
					t.Errorf("%s: a pure package reads the clock", s.fset.Position(n.Pos()))
				}
			}
			return true
		})
	}
}

func TestNothingIsWrittenThroughAMapping(t *testing.T) {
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
	recovers := map[string]bool{"protocol": true, "internal/vfs": true, "cluster/quorum": true, "schema/proto": true}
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

func TestEveryPackageSaysWhatItIsFor(t *testing.T) {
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

func Example_table() {
	fmt.Println(rule{imports: []string{"storage"}}.allows("storage"), rule{}.allows("storage"), rule{}.allows("internal/uuid"))
	// Output: true false true
}
