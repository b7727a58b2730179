package lint

import (
	"go/ast"
	"os"
	"slices"
	"strings"
	"testing"
)

// importsPage returns the words of the code blocks in imports.md: the folders, from the lowest
// layer up, and the pure packages.
func importsPage(t *testing.T) (folders, pure []string) {
	t.Helper()
	page, err := os.ReadFile("imports.md")
	if err != nil {
		t.Fatal(err)
	}
	parts := strings.Split(string(page), "```")
	if len(parts) != 5 {
		t.Fatal("imports.md must have two code blocks: the order of the folders, and the pure packages")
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

// The compiler rejects only import cycles between packages. Two folders can still import each other
// through different packages, and then neither can be understood without the other.
func TestImportsFollowTheLayering(t *testing.T) {
	order, _ := importsPage(t)
	rank := func(pkg string) int {
		folder, _, _ := strings.Cut(pkg, "/")
		return slices.Index(order, folder)
	}
	for _, s := range slices.DeleteFunc(allSources(t), source.isTest) {
		if rank(s.pkg) < 0 {
			t.Errorf("%s: its folder has no place in the order in imports.md", s.path)
			continue
		}
		own, _ := s.imports()
		for _, pkg := range own {
			if rank(pkg) > rank(s.pkg) {
				t.Errorf("%s imports %s, which stands above it in imports.md", s.path, pkg)
			}
		}
	}
}

func TestPurePackagesStayPure(t *testing.T) {
	_, pure := importsPage(t)
	importable := append([]string{"internal/util/taskhealth", "protocol/kctlmsg", "storage/files"}, pure...)
	banned := []string{"os", "net", "math/rand", "math/rand/v2", "crypto/rand", "syscall", "log/slog"}
	clock := []string{"Now", "Since", "Sleep", "After", "NewTimer"}
	exists := map[string]bool{}
	for _, s := range sources(t) {
		exists[s.pkg] = true
		if !slices.Contains(pure, s.pkg) {
			continue
		}
		own, foreign := s.imports()
		own = slices.DeleteFunc(own, func(pkg string) bool { return slices.Contains(importable, pkg) })
		foreign = slices.DeleteFunc(foreign, func(pkg string) bool { return !slices.Contains(banned, pkg) })
		if impure := append(own, foreign...); len(impure) > 0 {
			t.Errorf("%s: a pure package imports %v", s.path, impure)
		}
		for n := range ast.Preorder(s.file) {
			switch n := n.(type) {
			case *ast.GoStmt:
				t.Errorf("%s: a pure package starts a goroutine", s.fset.Position(n.Pos()))
			case *ast.SelectorExpr:
				if x, ok := n.X.(*ast.Ident); ok && x.Name == "time" && slices.Contains(clock, n.Sel.Name) {
					t.Errorf("%s: a pure package reads the clock", s.fset.Position(n.Pos()))
				}
			}
		}
	}
	for _, pkg := range pure {
		if !exists[pkg] {
			t.Errorf("imports.md names the package %s, which does not exist", pkg)
		}
	}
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
	for _, known := range []string{"groupcmd", "kafkatools", "records", "doctor"} {
		if !commands[below+known] {
			t.Errorf("%s was not recognised as a command package", known)
		}
	}
	for _, s := range sources(t) {
		own, _ := s.imports()
		for _, pkg := range own {
			if commands[pkg] && s.pkg != "cmd/kctl" {
				t.Errorf("%s imports the command package %s", s.path, pkg)
			}
		}
	}
}
