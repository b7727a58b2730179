package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
)

// source is one Go file of the repository.
type source struct {
	pkg, path string // relative to the root; pkg of the root is "karst"
	file      *ast.File
	fset      *token.FileSet
	text      string
}

func (s source) isTest() bool { return strings.HasSuffix(s.path, "_test.go") }

func (s source) isHandwrittenCode() bool {
	return !s.isTest() && !ast.IsGenerated(s.file) && !covers("test/interop/...", s.pkg)
}

func parseSource(fset *token.FileSet, name, text string) (source, error) {
	file, err := parser.ParseFile(fset, name, text, parser.ParseComments|parser.SkipObjectResolution)
	s := source{pkg: path.Dir(name), path: name, file: file, fset: fset, text: text}
	if s.pkg == "." {
		s.pkg = "karst"
	}
	return s, err
}

// readFile returns the text of a file, whose name is relative to the repository's root.
func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(path.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

var parseAll = sync.OnceValues(func() (all []source, err error) {
	fset, tree := token.NewFileSet(), os.DirFS(root)
	err = fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "build"):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go"):
			return nil
		}
		b, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		s, err := parseSource(fset, name, string(b))
		all = append(all, s)
		return err
	})
	return all, err
})

// allSources returns every Go file, also tests, generated code and nested modules.
func allSources(t *testing.T) []source {
	t.Helper()
	all, err := parseAll()
	if err != nil {
		t.Fatal(err)
	}
	return slices.Clone(all)
}

// sources returns the handwritten files of the main module, without tests.
func sources(t *testing.T) []source {
	t.Helper()
	return slices.DeleteFunc(allSources(t), func(s source) bool { return !s.isHandwrittenCode() })
}

// covers reports whether pattern names pkg; "a/..." names a and the packages below it.
func covers(pattern, pkg string) bool {
	parent, tree := strings.CutSuffix(pattern, "/...")
	return pkg == parent || tree && strings.HasPrefix(pkg, parent+"/")
}
