package lint

import (
	"go/ast"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	camelCase = regexp.MustCompile(`\b[A-Za-z][a-z0-9]+[A-Z]\w*`)
	qualified = regexp.MustCompile(`\b([a-z]+)\.([A-Z]\w*)`)
	goFile    = regexp.MustCompile(`\b\w+\.go\b`)
)

// A comment must not name an identifier or a file that was renamed or removed.
// testdata/foreign-names.txt lists the names of other programs and libraries.
func TestCommentsReferOnlyToExistingNames(t *testing.T) {
	foreign := strings.Fields(readFile(t, "test/lint/testdata/foreign-names.txt"))
	enforce(t, func(r *report, files []source) { checkNames(r, files, foreign) }, allSources(t),
		violation{"storage/x.go", "// See oldName.", "oldName does not exist"},
		violation{"storage/x.go", "// See p.Old.", "p.Old does not exist"},
		violation{"storage/x.go", "// See old.go.", "old.go does not exist"},
		violation{"storage/x.go", "", "foreign-names.txt: the entry"})
}

// camelCaseNames returns the matches of camelCase. It skips the slow search unless an uppercase
// letter follows a lowercase letter or a digit.
func camelCaseNames(text string) []string {
	for i := 1; i < len(text); i++ {
		if a, b := text[i-1], text[i]; 'A' <= b && b <= 'Z' && ('a' <= a && a <= 'z' || '0' <= a && a <= '9') {
			return camelCase.FindAllString(text, -1)
		}
	}
	return nil
}

func checkNames(r *report, files []source, foreignNames []string) {
	foreign, known := newExceptions(foreignNames...), map[string]bool{}
	for key := range int16(kmsg.MaxKey) {
		known[kmsg.NameForKey(key)] = true
	}
	for _, s := range files {
		pkg := s.file.Name.Name + "."
		known[path.Base(s.path)], known[pkg] = true, true
		for n := range ast.Preorder(s.file) {
			switch n := n.(type) {
			case *ast.Ident:
				known[n.Name], known[pkg+n.Name] = true, true
			case *ast.BasicLit:
				for _, name := range camelCaseNames(n.Value) {
					known[name] = true
				}
			}
		}
	}
	for _, s := range files {
		if !s.isHandwrittenCode() {
			continue
		}
		for _, comment := range s.file.Comments {
			text := comment.Text()
			names := camelCaseNames(text)
			if strings.Contains(text, ".go") {
				names = append(names, goFile.FindAllString(text, -1)...)
			}
			for _, m := range qualified.FindAllStringSubmatch(text, -1) {
				if known[m[1]+"."] {
					names = append(names, m[0])
				}
			}
			for _, name := range names {
				if !foreign.match(name) && !known[name] {
					r.addf("%s: %s does not exist", s.position(comment), name)
				}
			}
		}
	}
	foreign.reportUnused(r, "foreign-names.txt")
}
