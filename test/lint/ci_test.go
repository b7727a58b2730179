package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// fakeProgram replaces every program that the checks call. It records its command line, and fails
// if that matches FAIL. Its first STARVED soak runs exit as starved.
const fakeProgram = `#!/bin/sh
line="${0##*/} $*"
case $line in "go env"* | "go list"*) exit ;; esac
echo "$line" >>"$CALLS"
if [ "$1" = soak ]; then
  rm -rf build/soak && mkdir -p build/soak
  [ "$(grep -c 'make soak' "$CALLS")" -gt "${STARVED:-0}" ] || { touch build/soak/starved; exit 1; }
fi
if echo "$line" | grep -qE "${FAIL:-^$}"; then echo "--- FAIL: TestOf $line"; exit 1; fi
`

// checkRun is the result of a command line that ran the real scripts in .ci, or the Makefile.
type checkRun struct {
	status int
	output string
	calls  []string // sorted
}

func runChecks(t *testing.T, line string) checkRun {
	t.Helper()
	files := map[string]string{".ci/setup": "PATH=$PWD/ci-bin:$PATH GOFLAGS=", "calls": ""}
	for _, name := range []string{".ci/run", ".ci/long", ".ci/step", "Makefile"} {
		text, err := os.ReadFile(filepath.Join("../..", name))
		if err != nil {
			t.Fatal(err)
		}
		files[name] = string(text)
	}
	scripts, _ := filepath.Glob("../../scripts/*.sh") // the pattern is valid
	for _, name := range append(scripts, "bin/go", "ci-bin/make") {
		files[strings.TrimPrefix(name, "../../")] = fakeProgram
	}
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("bash", "-c", line)
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + dir + "/bin:" + os.Getenv("PATH"), "CALLS=" + dir + "/calls", "TMPDIR=" + dir}
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	calls, err := os.ReadFile(dir + "/calls")
	if err != nil {
		t.Fatal(err)
	}
	return checkRun{cmd.ProcessState.ExitCode(), string(output), slices.Sorted(strings.Lines(string(calls)))}
}

func TestChecksContinueAfterFailures(t *testing.T) {
	for _, line := range []string{"bash .ci/run", "bash .ci/long", "make race"} {
		good, bad := runChecks(t, line), runChecks(t, "FAIL='^(make|go test|.*sh )' "+line)
		if good.status != 0 || bad.status == 0 || !slices.Equal(good.calls, bad.calls) {
			t.Errorf("%s without failures: %+v\nand with them: %+v", line, good, bad)
		}
	}
	r := runChecks(t, "FAIL=. make lint")
	if r.status == 0 || !strings.Contains(r.output, "go vet") || !strings.Contains(r.output, "actionlint") {
		t.Errorf("make lint: %+v", r)
	}
}

func TestCheckSummaryListsFailuresAndRerunCommand(t *testing.T) {
	for _, c := range []struct{ script, fail string }{
		{"run", "."}, {"run", "make lint"}, {"run", "make test-os"}, {"long", "."},
	} {
		r := runChecks(t, "FAIL='"+c.fail+"' bash .ci/"+c.script)
		_, summary, _ := strings.Cut(r.output, "seconds in all")
		_, repeat, _ := strings.Cut(summary, "to repeat what has failed: ")
		failed := r.calls
		if c.fail != "." {
			failed = []string{c.fail + "\n"}
		}
		for _, call := range failed {
			if r.status != 1 || !strings.Contains(summary, "TestOf "+call) {
				t.Errorf("%v: status %d, and the summary must name %q:%s", c, r.status, call, summary)
			}
		}
		if again := runChecks(t, repeat); again.status != 0 || !slices.Equal(again.calls, failed) {
			t.Errorf("%q must run %q: %+v", repeat, failed, again)
		}
	}
}

func TestUnknownStepRunsNothing(t *testing.T) {
	for _, line := range []string{"run lint rac", "run ''", "long --help"} {
		r := runChecks(t, "bash .ci/"+line)
		if r.status != 2 || len(r.calls) > 0 || !strings.Contains(r.output, " race ") {
			t.Errorf("%s: %+v", line, r)
		}
	}
}

func TestOnlyAStarvedSoakRunIsRetriedAndOnlyOnce(t *testing.T) {
	for env, want := range map[string]struct{ soakRuns, status int }{
		"STARVED=0": {1, 0}, "STARVED=1": {2, 0}, "STARVED=2": {2, 1}, "FAIL=soak": {1, 1},
	} {
		if r := runChecks(t, env+" bash .ci/run soak"); len(r.calls) != want.soakRuns || r.status != want.status {
			t.Errorf("%s: want %+v, got %+v", env, want, r)
		}
	}
}
