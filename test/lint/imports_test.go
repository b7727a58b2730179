package lint

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// importsPage returns the words of the code blocks in imports.md: the layers, from the lowest up,
// and the pure packages.
func importsPage(t *testing.T) (layers, pure []string) {
	t.Helper()
	parts := strings.Split(readFile(t, "test/lint/imports.md"), "```")
	if len(parts) != 5 {
		t.Fatal("imports.md must have two code blocks: the order of the layers, and the pure packages")
	}
	return strings.Fields(strings.ReplaceAll(parts[1], "<", "")), strings.Fields(parts[3])
}

// imports returns the packages of this module that a file imports, and the others.
func (s source) imports() (own, foreign []string) {
	for _, i := range s.file.Imports {
		path := strings.Trim(i.Path.Value, `"`)
		if path == module {
			path += "/karst"
		}
		if pkg, ok := strings.CutPrefix(path, module+"/"); ok {
			own = append(own, pkg)
		} else {
			foreign = append(foreign, path)
		}
	}
	return own, foreign
}

// importOf returns the declaration that imports a package of this module.
func importOf(pkg string) string { return `import "` + module + "/" + pkg + `"` }

// The compiler rejects only import cycles between packages. Two layers can still import each other
// through different packages, and then neither can be understood without the other.
func TestImportsFollowTheLayering(t *testing.T) {
	layers, _ := importsPage(t)
	enforce(t, func(r *report, files []source) { checkLayers(r, files, layers) }, allSources(t),
		violation{"storage/x.go", importOf("cluster/metadata"), "in a higher layer"},
		violation{"cluster/x.go", importOf("internal/group"), "in a higher layer"},
		violation{"internal/util/vfs/x.go", importOf("internal/config"), "in a higher layer"},
		violation{"internal/broker/x.go", importOf("internal/node/events"), "in a higher layer"},
		violation{"internal/x.go", "", "in no layer"},
		violation{"storage/x.go", "", "`cluster` matches nothing"})
}

func checkLayers(r *report, files []source, layers []string) {
	rank := func(pkg string) int {
		return slices.IndexFunc(layers, func(layer string) bool { return covers(layer+"/...", pkg) })
	}
	listed := newExceptions(layers...)
	for _, s := range files {
		own := rank(s.pkg)
		if own < 0 {
			r.addf("%s is in no layer of imports.md", s.path)
			continue
		}
		listed.match(layers[own])
		if s.isTest() {
			continue
		}
		imported, _ := s.imports()
		for _, pkg := range imported {
			if rank(pkg) > own {
				r.addf("%s imports %s, which is in a higher layer of imports.md", s.path, pkg)
			}
		}
	}
	listed.reportUnused(r, "the layers in imports.md")
}

// importableByPure lists the packages that are not pure, but whose types and encodings a pure
// package may use.
var importableByPure = []string{"internal/util/taskhealth", "protocol/kctlmsg", "storage/files"}

func TestPurePackagesStayPure(t *testing.T) {
	_, pure := importsPage(t)
	enforce(t, func(r *report, files []source) { checkPurity(r, files, pure) }, sources(t),
		violation{"txn/x.go", `import "os"`, "imports os"},
		violation{"internal/group/x.go", importOf("storage"), "imports storage"},
		violation{"internal/mirror/x.go", "func f() { go f() }", "starts a goroutine"},
		violation{"cluster/replication/x.go", "var now = time.Now()", "reads the clock"},
		violation{"storage/x.go", "", "`txn` matches nothing"},
		violation{"txn/x.go", "", "importableByPure: the entry"})
}

func checkPurity(r *report, files []source, pure []string) {
	banned := []string{"os", "net", "math/rand", "math/rand/v2", "crypto/rand", "syscall", "log/slog"}
	clock := []string{"Now", "Since", "Sleep", "After", "NewTimer"}
	listed, importable := newExceptions(pure...), newExceptions(importableByPure...)
	for _, s := range files {
		if !listed.match(s.pkg) {
			continue
		}
		own, foreign := s.imports()
		own = slices.DeleteFunc(own, func(pkg string) bool { return slices.Contains(pure, pkg) || importable.match(pkg) })
		foreign = slices.DeleteFunc(foreign, func(pkg string) bool { return !slices.Contains(banned, pkg) })
		for _, pkg := range append(own, foreign...) {
			r.addf("%s: a pure package imports %s", s.path, pkg)
		}
		for n := range ast.Preorder(s.file) {
			switch n := n.(type) {
			case *ast.GoStmt:
				r.addf("%s: a pure package starts a goroutine", s.position(n))
			case *ast.SelectorExpr:
				if x, ok := n.X.(*ast.Ident); ok && x.Name == "time" && slices.Contains(clock, n.Sel.Name) {
					r.addf("%s: a pure package reads the clock", s.position(n))
				}
			}
		}
	}
	listed.reportUnused(r, "the pure packages in imports.md")
	importable.reportUnused(r, "importableByPure")
}

// A command package is one that declares a part of kctl's command tree. Only main may import it.
func TestNoCommandImportsAnother(t *testing.T) {
	const below = "cmd/kctl/internal/"
	commands := map[string]bool{}
	for _, s := range sources(t) {
		if strings.HasPrefix(s.pkg, below) && strings.Contains(s.text, "Action:") {
			commands[s.pkg] = true
		}
	}
	var violations []violation
	for _, known := range []string{"groupcmd", "kafkatools", "recordcmd", "doctor"} {
		violations = append(violations, violation{below + "topiccmd/x.go", importOf(below + known), "imports the command"})
	}
	enforce(t, func(r *report, files []source) { checkCommandImports(r, files, commands) }, sources(t), violations...)
}

func checkCommandImports(r *report, files []source, commands map[string]bool) {
	for _, s := range files {
		own, _ := s.imports()
		for _, pkg := range own {
			if commands[pkg] && s.pkg != "cmd/kctl" {
				r.addf("%s imports the command package %s", s.path, pkg)
			}
		}
	}
}
