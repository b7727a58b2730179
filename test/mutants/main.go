// Command mutants breaks one rule at a time on purpose and demands that a test notices. Run it from
// the root of the tree. README.md describes the patches.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
)

const patches = "test/mutants/patches"

func main() {
	check := flag.Bool("check", false, "only apply the patches")
	flag.Parse()
	mutants, err := loadAll(".", flag.Args())
	if err == nil && !*check {
		err = hunt(mutants)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// loadAll loads the named mutants, or all of them if there is no name.
func loadAll(root string, names []string) ([]mutant, error) {
	var paths []string
	for _, name := range names {
		paths = append(paths, filepath.Join(root, patches, name+".patch"))
	}
	if len(names) == 0 {
		if paths, _ = filepath.Glob(filepath.Join(root, patches, "*.patch")); len(paths) == 0 {
			return nil, fmt.Errorf("no patches in %s: run this from the root of the tree", patches)
		}
	}
	mutants, errs := make([]mutant, len(paths)), make([]error, len(paths))
	for i, path := range paths {
		mutants[i], errs[i] = load(root, path)
	}
	return mutants, errors.Join(errs...)
}

// hunt runs the tests of each mutant, and fails unless each line of tests catches its mutant.
func hunt(mutants []mutant) error {
	caught, failed := 0, 0
	for _, group := range builds(mutants) {
		b, err := newBuild(group)
		if err != nil {
			return err
		}
		for _, m := range group {
			for _, t := range m.tests {
				if by, err := b.catch(m.name, t); err != nil {
					fmt.Printf("%s: %s %s: %v\n", m.name, t.pkg, t.pattern, err)
					failed++
				} else {
					fmt.Printf("%s caught by %s %s\n", m.name, t.pkg, by)
					caught++
				}
			}
		}
		_ = os.RemoveAll(b.dir) // a temporary directory
	}
	fmt.Printf("%d mutants: %d passed, %d failed\n", len(mutants), caught, failed)
	if failed > 0 {
		return errors.New("not every mutant was caught")
	}
	return nil
}
