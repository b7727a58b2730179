package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// A text is something that a user reads: a line of a documentation page or of a packaged file, or a
// string literal in the product's source. No compiler checks these texts, so a renamed flag or a
// misspelt setting in a piece of advice would be noticed only during an incident.
// docs_references_test.go checks the names in them.
type text struct {
	file  string // relative to the repository root
	line  int
	words string
	fence string // the language of the page's code block around it, "" outside, "plain" for none
}

func (x text) where() string { return x.file + ":" + strconv.Itoa(x.line) }
func (x text) isPage() bool  { return strings.HasSuffix(x.file, ".md") }

var repository = os.DirFS("../..")

var readTexts = sync.OnceValues(func() (all []text, err error) {
	err = fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			// A working tree may also hold data, downloads and other trees.
			skipped := []string{"bin", "build", "dist", "karst-cluster", "karst-data", "test", "testdata"}
			if name != "." && (d.Name()[0] == '.' || slices.Contains(skipped, d.Name())) {
				return fs.SkipDir
			}
			return nil
		}
		read := linesOf
		switch ext := path.Ext(name); {
		case ext == ".go" && !strings.HasSuffix(name, "_test.go") && !strings.HasSuffix(name, ".pb.go"):
			read = stringsOf
		case !slices.Contains([]string{".md", ".html", ".txt", ".yml", ".yaml", ".service", ".properties"}, ext):
			return nil
		}
		content, err := fs.ReadFile(repository, name)
		if err != nil {
			return err
		}
		found, err := read(name, string(content))
		all = append(all, found...)
		return err
	})
	return all, err
})

func allTexts(t *testing.T) []text {
	t.Helper()
	testkit.Slow(t)
	all, err := readTexts()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// linesOf joins a line with the next one where a backslash or an open backquote continues it.
func linesOf(file, content string) (texts []text, _ error) {
	var fence string
	var open bool
	for i, line := range strings.Split(content, "\n") {
		line = strings.TrimSpace(line)
		if language, is := strings.CutPrefix(line, "```"); is {
			if fence != "" {
				fence = ""
			} else if fence = language; fence == "" {
				fence = "plain"
			}
			open = false
			continue
		}
		if !open {
			texts = append(texts, text{file: file, line: i + 1, fence: fence})
		}
		last := &texts[len(texts)-1]
		last.words += strings.TrimSuffix(line, `\`)
		open = strings.HasSuffix(line, `\`) || line != "" && fence == "" && strings.Count(last.words, "`")%2 == 1
		if open {
			last.words += " "
		}
	}
	return texts, nil
}

// stringsOf returns the string literals of a Go file. A concatenation of strings is one text.
func stringsOf(file, content string) (texts []text, _ error) {
	fset := token.NewFileSet()
	parsed, err := parser.ParseFile(fset, file, content, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var visit func(ast.Node) bool
	var sum func(ast.Expr) string
	sum = func(e ast.Expr) string {
		if b, is := e.(*ast.BinaryExpr); is && b.Op == token.ADD {
			return sum(b.X) + sum(b.Y)
		}
		if l, is := e.(*ast.BasicLit); is {
			s, _ := strconv.Unquote(l.Value) // a number gives ""
			return s
		}
		ast.Inspect(e, visit)
		return "%s"
	}
	visit = func(n ast.Node) bool {
		b, _ := n.(*ast.BinaryExpr)
		if _, literal := n.(*ast.BasicLit); !literal && (b == nil || b.Op != token.ADD) {
			return true
		}
		for line := range strings.SplitSeq(sum(n.(ast.Expr)), "\n") {
			texts = append(texts, text{file: file, line: fset.Position(n.Pos()).Line, words: line})
		}
		return false
	}
	ast.Inspect(parsed, visit)
	return texts, nil
}
