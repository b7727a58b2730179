package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// build holds the test binaries of the tree with a group of mutants applied.
type build struct{ dir string }

func newBuild(mutants []mutant) (*build, error) {
	files, err := apply(".", mutants)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return nil, err
	}
	b := &build{dir: dir}
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	for file, text := range files {
		overlay.Replace[file] = b.path(file)
		err = errors.Join(err, os.WriteFile(b.path(file), []byte(text), 0o600))
	}
	text, encodeErr := json.Marshal(overlay)
	return b, errors.Join(err, encodeErr, os.WriteFile(b.path("overlay.json"), text, 0o600))
}

func (b *build) path(name string) string {
	return filepath.Join(b.dir, strings.ReplaceAll(name, "/", "_"))
}

// compile compiles the tests of the mutants without linking them, which fills the build cache.
func compile(mutants []mutant) error {
	for _, group := range compatibleGroups(mutants) {
		b, err := newBuild(group)
		if err != nil {
			return err
		}
		list := exec.Command("go", "list", "-export", "-test", "-overlay", b.path("overlay.json"))
		for _, checks := range byPackage(group) {
			list.Args = append(list.Args, checks[0].pkg)
		}
		list.Stderr = os.Stderr
		if err := errors.Join(list.Run(), os.RemoveAll(b.dir)); err != nil {
			return err
		}
	}
	return nil
}

// buildKctl builds one kctl that has all these mutants.
func buildKctl(mutants []mutant, path string) error {
	if len(compatibleGroups(mutants)) > 1 {
		return errors.New("these mutants replace the same lines")
	}
	b, err := newBuild(mutants)
	if err != nil {
		return err
	}
	return errors.Join(b.link(path, "./cmd/kctl", "build"), os.RemoveAll(b.dir))
}

var failure = regexp.MustCompile(`(?m)^ *--- FAIL: (\S+)|^(panic): `)

// catch returns the name of a test that passes without the mutant and fails with it. passes caches
// the tests that have passed with every mutant switched off.
func (b *build) catch(c mutantCheck, passes map[testSelector]bool) (string, error) {
	t := c.testSelector
	binary := b.path(t.pkg + ".test")
	command := []string{"test", "-c", "-vet=off"}
	if t.pkg == scenarioPackage {
		command = append(command, "-tags=virtualclock", "-ldflags=-w -checklinkname=0")
	}
	err := b.link(binary, t.pkg, command...)
	if err == nil && startsProcesses(t.pkg) {
		err = b.link(b.path("kctl"), "./cmd/kctl", "build")
	}
	if err != nil {
		return "", err
	}
	if !passes[t] {
		if out, err := b.run(binary, t, ""); err != nil {
			return "", fmt.Errorf("the tests fail without the mutant\n%s", tail(out))
		}
		passes[t] = true
	}
	out, err := b.run(binary, t, c.mutant)
	if err == nil {
		return "", errors.New("SURVIVED")
	}
	found := failure.FindSubmatch(out)
	if found == nil {
		return "", fmt.Errorf("the run broke instead of failing: %w\n%s", err, tail(out))
	}
	return string(found[1]) + string(found[2]), nil
}

// startsProcesses reports whether a package's tests run kctl, which then needs the mutants too.
func startsProcesses(pkg string) bool {
	return slices.Contains([]string{"./test/e2e/process", "./test/e2e/upgrade", "./test/e2e/manual", "./test/chaos/crash"}, pkg)
}

// scenarioPackage builds only with the flags of `make scenarios`.
const scenarioPackage = "./test/scenario"

// link builds a package with the given go command, unless its binary exists.
func (b *build) link(binary, pkg string, command ...string) error {
	if _, err := os.Stat(binary); err == nil {
		return nil
	}
	cmd := exec.Command("go", append(command, "-overlay", b.path("overlay.json"), "-o", binary, pkg)...)
	cmd.Env = append(os.Environ(), "GOGC=800") // compiles faster
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("does not compile: %w\n%s", err, tail(out))
	}
	return nil
}

func (b *build) run(binary string, t testSelector, mutant string) ([]byte, error) {
	cmd := exec.Command(binary, "-test.failfast", "-test.run", t.pattern)
	cmd.Dir = t.pkg
	// A property test must not save an expected failure, because the next run would replay it. It
	// does not need to shrink the failure either.
	cmd.Env = append(os.Environ(), switchVariable+"="+mutant, "RAPID_NOFAILFILE=true", "RAPID_SHRINKTIME=0s")
	if startsProcesses(t.pkg) {
		cmd.Env = append(cmd.Env, "KCTL="+b.path("kctl"))
	}
	return cmd.CombinedOutput()
}

func tail(out []byte) string {
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	return strings.Join(lines[max(0, len(lines)-20):], "\n")
}
