// Command tally runs `go test` with its arguments. It prints each package as soon as it is done,
// the output of tests that fail, the reasons of skips, and at the end how many tests passed.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
)

// extraPackages is how many more packages than cores are tested concurrently with -short. The quick
// tests wait for half of their time, and measure none. A -p among the arguments takes precedence.
const extraPackages int = 3

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "go test:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if slices.Contains(args, "-short") {
		args = slices.Insert(args, 0, fmt.Sprint("-p=", runtime.GOMAXPROCS(0)+extraPackages))
	}
	cmd := exec.Command("go", append([]string{"test", "-json"}, args...)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := report(events, os.Stdout); err != nil {
		return errors.Join(err, cmd.Process.Kill())
	}
	return cmd.Wait()
}
