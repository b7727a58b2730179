package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEveryPatchApplies(t *testing.T) {
	if _, err := loadAll("../..", nil); err != nil {
		t.Fatal(err)
	}
}

const source = "package p\n\nfunc f() {\n\ta()\n\tb()\n\tb()\n\tc()\n}\n"

func loadText(t *testing.T, root, name, text string) (mutant, error) {
	t.Helper()
	for file, text := range map[string]string{"p.go": source, name + ".patch": text} {
		if err := os.WriteFile(filepath.Join(root, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return load(root, filepath.Join(root, name+".patch"))
}

func TestInvalidPatchesAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"test . T\nfile p.go\n-gone()\n+mutated()\n": "occur 0 times",
		"test . T\nfile p.go\n-b()\n+mutated()\n":    "occur 2 times",
		"test . T\nfile p.go\n+mutated()\n":          "quotes no line",
		"test . T\nfile p.go\n-a()\n+z()\n":          "no line calls",
		"test . T\nfile p.go\na()\n+mutated()\n":     "must begin with",
		"# bug\nfile p.go\n-a()\n+mutated()\n":       "names no test",
	} {
		if _, err := loadText(t, t.TempDir(), "m", text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestPatchesAreAppliedTogetherUnlessTheyOverlap(t *testing.T) {
	root := t.TempDir()
	var mutants []mutant
	for _, p := range [][2]string{
		{"one", "-a()\n+x(mutated())\n+y()"},
		{"two", " a()\n+z(mutated())\n b()\n b()\n-c()"},
		{"three", "-a()\n+mutated()"},
	} {
		m, err := loadText(t, root, p[0], "test . T\n\nfile p.go\n"+p[1]+"\n")
		if err != nil {
			t.Fatal(err)
		}
		mutants = append(mutants, m)
	}
	groups := compatibleGroups(mutants)
	if len(groups) != 2 || len(groups[0]) != 2 {
		t.Fatalf("got the groups %v", groups)
	}
	files, err := apply(root, groups[0])
	want := "package p\n\nfunc f() {\nx(mutated(\"one\"))\ny()\nz(mutated(\"two\"))\n\tb()\n\tb()\n}\n"
	if err != nil || files["p.go"] != want {
		t.Errorf("got %q, %v, want %q", files["p.go"], err, want)
	}
}
