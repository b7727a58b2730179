package lint

import (
	"go/ast"
	"go/types"
	"regexp"
	"strconv"
	"testing"
)

// A regular expression that is compiled at startup slows down every command. An invalid one that is
// compiled on first use would crash a broker.
func TestPackageLevelRegexpsAreLazyAndValid(t *testing.T) {
	for _, s := range sources(t) {
		for _, d := range s.file.Decls {
			if _, ok := d.(*ast.GenDecl); !ok || covers("test/...", s.pkg) {
				continue
			}
			for n := range ast.Preorder(d) {
				call, ok := n.(*ast.CallExpr)
				if !ok {
					continue
				}
				at := s.fset.Position(call.Pos())
				switch types.ExprString(call.Fun) {
				case "regexp.MustCompile":
					t.Errorf("%s: use pattern.Lazy", at)
				case "pattern.Lazy":
					if literal, ok := call.Args[0].(*ast.BasicLit); ok {
						text, _ := strconv.Unquote(literal.Value) // the parser has checked it
						if _, err := regexp.Compile(text); err != nil {
							t.Errorf("%s: %v", at, err)
						}
					}
				}
			}
		}
	}
}
