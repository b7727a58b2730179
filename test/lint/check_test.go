package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// A check reports the violations of one rule in the given files.
type check func(r *report, files []source)

// report collects the problems that a check finds.
type report struct{ problems []string }

func (r *report) addf(format string, args ...any) {
	r.problems = append(r.problems, fmt.Sprintf(format, args...))
}

// violation is a small file that breaks a rule, and a part of the message that it must cause.
type violation struct{ path, code, want string }

// enforce fails the test if the check finds a problem in files, or if it misses a violation. Each
// violation must be in a package that exists, so a check cannot keep selecting a path that has
// moved.
func enforce(t *testing.T, c check, files []source, violations ...violation) {
	t.Helper()
	if len(violations) == 0 {
		t.Error("the check has no violation that shows that it can fail")
	}
	for _, problem := range c.run(files) {
		t.Error(problem)
	}
	for _, v := range violations {
		if _, err := os.Stat(path.Join(root, path.Dir(v.path))); err != nil {
			t.Errorf("the violation %s is not in a package: %v", v.path, err)
		}
		s, err := parseSource(token.NewFileSet(), v.path, "package p; "+v.code)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(strings.Join(c.run([]source{s}), "\n"), v.want) {
			t.Errorf("the check does not report %q for %s: %s", v.want, v.path, v.code)
		}
	}
}

func (c check) run(files []source) []string {
	var r report
	c(&r, files)
	slices.Sort(r.problems)
	return slices.Compact(r.problems)
}

// exceptions is a list of exceptions to a rule. It records whether each entry has matched.
type exceptions map[string]bool

func newExceptions(entries ...string) exceptions {
	e := exceptions{}
	for _, entry := range entries {
		e[entry] = false
	}
	return e
}

// match reports whether entry is on the list.
func (e exceptions) match(entry string) bool {
	_, listed := e[entry]
	if listed {
		e[entry] = true
	}
	return listed
}

// reportUnused reports the entries that have matched nothing. list is the name for the message.
func (e exceptions) reportUnused(r *report, list string) {
	for _, entry := range slices.Sorted(maps.Keys(e)) {
		if !e[entry] {
			r.addf("%s: the entry %#q matches nothing", list, entry)
		}
	}
}

func (s source) position(n ast.Node) token.Position { return s.fset.Position(n.Pos()) }

func TestUnusedExceptionsAreReported(t *testing.T) {
	e := newExceptions("used", "unused")
	if !e.match("used") || e.match("unlisted") {
		t.Error("match does not follow the list")
	}
	var r report
	e.reportUnused(&r, "list")
	if want := []string{"list: the entry `unused` matches nothing"}; !slices.Equal(r.problems, want) {
		t.Errorf("got %q, want %q", r.problems, want)
	}
}
