package lint

import (
	"go/ast"
	"os"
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

// A comment must not name an identifier or a file that was renamed or removed. testdata/foreign-names.txt lists the names
// of other programs and libraries.
func TestCommentsReferOnlyToExistingNames(t *testing.T) {
	foreign, err := os.ReadFile("testdata/foreign-names.txt")
	if err != nil {
		t.Fatal(err)
	}
	known := map[string]bool{}
	for name := range strings.FieldsSeq(string(foreign)) {
		known[name] = true
	}
	for key := range int16(kmsg.MaxKey) {
		known[kmsg.NameForKey(key)] = true
	}
	for _, s := range allSources(t) {
		pkg := s.file.Name.Name + "."
		known[path.Base(s.path)], known[pkg] = true, true
		for n := range ast.Preorder(s.file) {
			switch n := n.(type) {
			case *ast.Ident:
				known[n.Name], known[pkg+n.Name] = true, true
			case *ast.BasicLit:
				for _, name := range camelCase.FindAllString(n.Value, -1) {
					known[name] = true
				}
			}
		}
	}
	for _, s := range sources(t) {
		for _, comment := range s.file.Comments {
			text := comment.Text()
			names := append(camelCase.FindAllString(text, -1), goFile.FindAllString(text, -1)...)
			for _, m := range qualified.FindAllStringSubmatch(text, -1) {
				if known[m[1]+"."] {
					names = append(names, m[0])
				}
			}
			for _, name := range names {
				if !known[name] {
					t.Errorf("%s: %s does not exist", s.fset.Position(comment.Pos()), name)
				}
			}
		}
	}
}
