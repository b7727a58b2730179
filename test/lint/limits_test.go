package lint

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"regexp"
	"strings"
	"testing"
)

// Each line of limits.tsv has the first cell of a row in the manual's table of limits, and the
// constants that the row's second cell quotes.
func TestDocumentedLimitsMatchConstants(t *testing.T) {
	table, limits := readFile(t, "docs/limits.md"), readFile(t, "test/lint/testdata/limits.tsv")
	enforce(t, func(r *report, files []source) { checkLimits(r, files, table, limits) }, sources(t),
		violation{"cluster/metadata/x.go", "const maxTopicName = 7", "maxTopicName is 7"},
		violation{"cluster/metadata/x.go", "", "maxTopicName is not a constant"})
}

func checkLimits(r *report, files []source, table, limits string) {
	values := declaredValues(files)
	for line := range strings.Lines(limits) {
		what, names, _ := strings.Cut(line, "\t")
		_, row, _ := strings.Cut(table, "\n| "+what+" | ")
		cell, _, _ := strings.Cut(row, " | ")
		for name := range strings.FieldsSeq(names) {
			v, err := types.Eval(token.NewFileSet(), nil, token.NoPos, types.ExprString(values[name]))
			if err != nil {
				r.addf("%s is not a constant of plain numbers: %v", name, err)
				continue
			}
			n, _ := constant.Float64Val(v.Value)
			quoted := regexp.MustCompile(fmt.Sprintf(`\b(%.0f|%g KiB|%g MiB|%g GiB)\b`, n, n/(1<<10), n/(1<<20), n/(1<<30)))
			if !quoted.MatchString(strings.ReplaceAll(cell, ",", "")) {
				r.addf("%s is %.0f, but the limit on %s is %q", name, n, what, cell)
			}
		}
	}
}

func declaredValues(files []source) map[string]ast.Expr {
	values := map[string]ast.Expr{}
	for _, s := range files {
		ast.Inspect(s.file, func(n ast.Node) bool {
			if spec, ok := n.(*ast.ValueSpec); ok && len(spec.Values) > 0 {
				values[s.pkg+"."+spec.Names[0].Name] = spec.Values[0]
			}
			_, local := n.(*ast.FuncDecl)
			return !local
		})
	}
	return values
}
