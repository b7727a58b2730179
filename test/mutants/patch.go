package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// switchCall is the call with which a patch checks whether its mutant is enabled.
const switchCall = "mutated()"

// mutant is one file of the patches directory. README.md has the format.
type mutant struct {
	name  string
	tests []testSelector
	edits []edit
}

// testSelector selects the tests of which one must fail.
type testSelector struct{ pkg, pattern string }

// edit replaces the lines of a file from start to end, which is exclusive.
type edit struct {
	file       string
	start, end int
	lines      []string
}

// load reads a patch and finds its places in the files below root.
func load(root, path string) (mutant, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return mutant{}, err
	}
	m := mutant{name: strings.TrimSuffix(filepath.Base(path), ".patch")}
	if !strings.Contains(string(text), switchCall) {
		return m, fmt.Errorf("%s: no line calls %s", m.name, switchCall)
	}
	head, rest, _ := strings.Cut(string(text), "\nfile ")
	for line := range strings.Lines(head) {
		if f := strings.Fields(line); len(f) == 3 && f[0] == "test" {
			m.tests = append(m.tests, testSelector{f[1], f[2]})
		} else if len(f) > 0 && line[0] != '#' {
			return m, fmt.Errorf("%s: %q is neither a comment nor `test PACKAGE PATTERN`", m.name, line)
		}
	}
	if len(m.tests) == 0 {
		return m, fmt.Errorf("%s: names no test", m.name)
	}
	rest = strings.ReplaceAll(rest, switchCall, fmt.Sprintf("mutated(%q)", m.name))
	for change := range strings.SplitSeq(rest, "\nfile ") {
		lines := strings.Split(strings.TrimRight(change, "\n"), "\n")
		edits, err := locate(root, lines[0], lines[1:])
		if err != nil {
			return m, fmt.Errorf("%s no longer applies to %s: %w", m.name, lines[0], err)
		}
		m.edits = append(m.edits, edits...)
	}
	return m, nil
}

// locate turns the lines of one change into edits of the file.
func locate(root, file string, change []string) ([]edit, error) {
	var quoted []string
	for i := range change {
		switch change[i] = cmp.Or(change[i], " "); change[i][0] {
		case ' ', '-':
			quoted = append(quoted, change[i][1:])
		case '+':
		default:
			return nil, fmt.Errorf("%q must begin with a space, - or +", change[i])
		}
	}
	source, err := readLines(filepath.Join(root, file))
	if err != nil {
		return nil, err
	}
	at, err := findOnce(source, quoted)
	if err != nil {
		return nil, err
	}
	var edits []edit
	for i, line := range change {
		if line[0] == ' ' {
			at++
			continue
		}
		if i == 0 || change[i-1][0] == ' ' {
			edits = append(edits, edit{file: file, start: at, end: at})
		}
		e := &edits[len(edits)-1]
		if line[0] == '-' {
			at++
			e.end = at
		} else {
			e.lines = append(e.lines, line[1:])
		}
	}
	return edits, nil
}

func findOnce(source, quoted []string) (int, error) {
	if len(quoted) == 0 {
		return 0, errors.New("it quotes no line")
	}
	same := func(a, b string) bool { return slices.Equal(strings.Fields(a), strings.Fields(b)) }
	var found []int
	for i := range len(source) - len(quoted) + 1 {
		if slices.EqualFunc(source[i:i+len(quoted)], quoted, same) {
			found = append(found, i)
		}
	}
	if len(found) != 1 {
		return 0, fmt.Errorf("the lines from %q on occur %d times", strings.TrimSpace(quoted[0]), len(found))
	}
	return found[0], nil
}

func readLines(path string) ([]string, error) {
	text, err := os.ReadFile(path)
	return strings.Split(string(text), "\n"), err
}

// overlaps reports whether the two mutants cannot be applied together.
func (m mutant) overlaps(other mutant) bool {
	return slices.ContainsFunc(m.edits, func(a edit) bool {
		return slices.ContainsFunc(other.edits, func(b edit) bool {
			return a.file == b.file && a.start < b.end && b.start < a.end
		})
	})
}

// compatibleGroups groups the mutants so that those of one group can be applied together.
func compatibleGroups(mutants []mutant) [][]mutant {
	var groups [][]mutant
	for _, m := range mutants {
		i := slices.IndexFunc(groups, func(g []mutant) bool { return !slices.ContainsFunc(g, m.overlaps) })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], m)
	}
	return groups
}

// switchSource is added to each patched package. The variable's prefix is one that brokers ignore.
const (
	switchVariable = "KARST_TEST_MUTANT"
	switchSource   = `
import "os"

var mutantChosen = os.Getenv("` + switchVariable + `")

func mutated(name string) bool { return name == mutantChosen }
`
)

// apply returns the text of each file that the mutants change or add.
func apply(root string, mutants []mutant) (map[string]string, error) {
	byFile := map[string][]edit{}
	for _, m := range mutants {
		for _, e := range m.edits {
			byFile[e.file] = append(byFile[e.file], e)
		}
	}
	files := map[string]string{}
	for file, edits := range byFile {
		lines, err := readLines(filepath.Join(root, file))
		if err != nil {
			return nil, err
		}
		// From the end, so that the positions of the remaining edits hold.
		slices.SortStableFunc(edits, func(a, b edit) int { return cmp.Or(b.start-a.start, b.end-a.end) })
		for _, e := range edits {
			lines = slices.Replace(lines, e.start, e.end, e.lines...)
		}
		files[file] = strings.Join(lines, "\n")
		clause := lines[slices.IndexFunc(lines, func(l string) bool { return strings.HasPrefix(l, "package ") })]
		files[filepath.Join(filepath.Dir(file), "mutant_switch.go")] = clause + switchSource
	}
	return files, nil
}
