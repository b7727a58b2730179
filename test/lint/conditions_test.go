package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"testing"
)

// A reader takes the init statement of an if or a switch for part of the condition. An unrelated
// side effect there is easy to miss, and is lost when somebody deletes the branch.
func TestConditionInitStatementsSetOnlyTestedVariables(t *testing.T) {
	for _, s := range slices.DeleteFunc(allSources(t), source.isGenerated) {
		for n := range ast.Preorder(s.file) {
			if first, tests := partsOfCondition(n); first != nil && !setsWhatIsTested(first, tests) {
				t.Errorf("%s:%d: move the first statement of this condition to a line of its own",
					s.path, s.fset.Position(n.Pos()).Line)
			}
		}
	}
}

// partsOfCondition returns the init statement of an if or a switch, and the expressions that it
// tests.
func partsOfCondition(n ast.Node) (first ast.Stmt, tests []ast.Expr) {
	switch s := n.(type) {
	case *ast.IfStmt:
		return s.Init, []ast.Expr{s.Cond}
	case *ast.SwitchStmt:
		if s.Tag != nil {
			return s.Init, []ast.Expr{s.Tag}
		}
		for _, clause := range s.Body.List {
			tests = append(tests, clause.(*ast.CaseClause).List...)
		}
		return s.Init, tests
	}
	return nil, nil
}

// setsWhatIsTested reports whether an init statement sets a tested variable. It may also set other
// results of the same call, and other variables for the branches.
func setsWhatIsTested(first ast.Stmt, tests []ast.Expr) bool {
	tested := map[string]bool{}
	for _, test := range tests {
		for n := range ast.Preorder(test) {
			if e, ok := n.(ast.Expr); ok {
				tested[types.ExprString(e)] = true
			}
		}
	}
	isTested := func(e ast.Expr) bool { return tested[types.ExprString(e)] }
	switch s := first.(type) {
	case *ast.IncDecStmt:
		return isTested(s.X)
	case *ast.AssignStmt:
		if len(s.Rhs) == 1 || s.Tok == token.DEFINE {
			return slices.ContainsFunc(s.Lhs, isTested)
		}
		return !slices.ContainsFunc(s.Lhs, func(e ast.Expr) bool { return !isTested(e) })
	}
	return false
}
