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
	enforce(t, checkRegexps, sources(t),
		violation{"storage/x.go", `var re = regexp.MustCompile("a")`, "use lazyregexp"},
		violation{"storage/x.go", `var re = ` + lazyRegexp + `("(")`, "missing closing )"})
}

// lazyRegexp is the function that compiles a regular expression on first use.
const lazyRegexp = "lazyregexp.New"

func checkRegexps(r *report, files []source) {
	lazy := newExceptions(lazyRegexp)
	for _, s := range files {
		for _, d := range s.file.Decls {
			if _, ok := d.(*ast.GenDecl); !ok || covers("test/...", s.pkg) {
				continue
			}
			for n := range ast.Preorder(d) {
				call, ok := n.(*ast.CallExpr)
				if !ok {
					continue
				}
				at := s.position(call)
				switch types.ExprString(call.Fun) {
				case "regexp.MustCompile":
					r.addf("%s: use %s", at, lazyRegexp)
				case lazyRegexp:
					lazy.match(lazyRegexp)
					if literal, ok := call.Args[0].(*ast.BasicLit); ok {
						text, _ := strconv.Unquote(literal.Value) // the parser has checked it
						if _, err := regexp.Compile(text); err != nil {
							r.addf("%s: %v", at, err)
						}
					}
				}
			}
		}
	}
	lazy.reportUnused(r, "lazyRegexp")
}
