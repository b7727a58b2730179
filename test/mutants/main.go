// Command mutants runs the mutation tests. It injects one bug at a time, and requires a test to
// fail. Run it from the root of the repository. README.md describes the patches.
package main

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/tasks"
)

const patches = "test/mutants/patches"

func main() {
	onlyApply := flag.Bool("check", false, "only apply the patches")
	onlyCompile := flag.Bool("compile", false, "only fill the build cache for a later run")
	kctl := flag.String("kctl", "", "only build kctl with the mutants, into this file")
	flag.Parse()
	mutants, err := loadAll(".", flag.Args())
	switch {
	case err != nil || *onlyApply:
	case *onlyCompile:
		err = compile(mutants)
	case *kctl != "":
		err = buildKctl(mutants, *kctl)
	default:
		err = runMutants(mutants)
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

// runMutants runs the tests of each mutant. It fails unless each `test` line of a patch catches its
// mutant.
func runMutants(mutants []mutant) error {
	var caught, failed atomic.Int32
	for _, group := range compatibleGroups(mutants) {
		b, err := newBuild(group)
		if err != nil {
			return err
		}
		packages := byPackage(group)
		tasks.RunParallel(2*runtime.GOMAXPROCS(0), len(packages), func(i int) { // many tests wait
			passes := map[testSelector]bool{}
			for _, c := range packages[i] {
				began := time.Now()
				if by, err := b.catch(c, passes); err != nil {
					fmt.Printf("%s: %s %s: %v\n", c.mutant, c.pkg, c.pattern, err)
					failed.Add(1)
				} else {
					fmt.Printf("%s caught by %s %s (%.1fs)\n", c.mutant, c.pkg, by, time.Since(began).Seconds())
					caught.Add(1)
				}
			}
		})
		_ = os.RemoveAll(b.dir) // a temporary directory
	}
	fmt.Printf("%d mutants: %d passed, %d failed\n", len(mutants), caught.Load(), failed.Load())
	if failed.Load() > 0 {
		return errors.New("not every mutant was caught")
	}
	return nil
}

// mutantCheck is one `test` line of one mutant's patch.
type mutantCheck struct {
	mutant string
	testSelector
}

// byPackage groups the checks, the largest group first. Those of one package run one after the
// other, because its tests may use the same ports.
func byPackage(mutants []mutant) [][]mutantCheck {
	groups := map[string][]mutantCheck{}
	for _, m := range mutants {
		for _, t := range m.tests {
			groups[t.pkg] = append(groups[t.pkg], mutantCheck{m.name, t})
		}
	}
	return slices.SortedFunc(maps.Values(groups), func(a, b []mutantCheck) int { return len(b) - len(a) })
}
