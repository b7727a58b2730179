package packaging

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestTutorial runs the shell blocks of docs/tutorial.md in one shell, and opens the page's console
// links in between. A text block must be part of the output of the block before it.
func TestTutorial(t *testing.T) {
	t.Parallel()
	const endOfBlock = "-- end of block --\n"
	shows := map[string]string{"": "broker 2", "topic/messages?name=payments": "paid", "doctor": "broker-down"}

	script := manualShellPrelude(t)
	var expected []string
	steps := regexp.MustCompile(codeBlock.String() + `|<(http://[^/]+/)(.*?)>`)
	// TestClientsPage in test/interop runs the programs.
	tutorial, _, _ := strings.Cut(read(t, "../docs/tutorial.md"), "\n## Connect your own program\n")
	for _, step := range steps.FindAllStringSubmatch(tutorial, -1) {
		switch language, text, host, page := step[1], step[2], step[3], step[4]; {
		case language == "sh":
			script, expected = script+text+"\necho "+endOfBlock, append(expected, "")
		case language == "text":
			expected[len(expected)-1] = text
		case shows[page] != "":
			script += fmt.Sprintf("until [[ $(curl -fsS --noproxy '*' '%s') == *'%s'* ]]; do sleep 0.2; done\n",
				host+page, shows[page])
			delete(shows, page)
		default:
			t.Fatalf("the test does not know what to do with %s", step[0])
		}
	}

	host := newNetwork(t).host
	p := background(t, "the tutorial", host.shell(script)...)
	p.wait()
	failed := regexp.MustCompile(`FAILED.*`).FindAllString(p.output(), -1)
	if fmt.Sprint(failed) != "[FAILED with 10: kctl cluster health]" {
		t.Errorf("want only the health check after the kill to fail, got %q", failed)
	}
	printed := strings.Split(p.output(), endOfBlock)
	if len(printed) != len(expected)+1 || len(shows) > 0 {
		t.Fatalf("%d of %d blocks ran; pages not opened: %v", len(printed)-1, len(expected), shows)
	}
	for i, want := range expected {
		if want != "" && !linesPattern(want).MatchString(printed[i]) {
			t.Errorf("the page shows\n%s\nbut the commands print\n%s", want, printed[i])
		}
	}
	if left := host.pids(); len(left) > 0 {
		t.Errorf("processes %v are left", left)
	}
}

// TestConcepts runs the shell blocks of docs/concepts.md in one shell.
func TestConcepts(t *testing.T) {
	t.Parallel()
	script := manualShellPrelude(t)
	for _, block := range codeBlock.FindAllStringSubmatch(read(t, "../docs/concepts.md"), -1) {
		if block[1] == "sh" {
			script += block[2] + "\n"
		}
	}
	p := background(t, "the concepts", newNetwork(t).host.shell(script)...)
	if p.wait() != 0 || strings.Contains(p.output(), "FAILED") {
		t.Error("a command has failed")
	}
	for _, pictured := range []string{"2 closed", "partition 0: bob:rice", "orders 2 3 4 1 ...", "2 ada:Oslo"} {
		if !linesPattern(pictured).MatchString(p.output()) {
			t.Errorf("no command prints %q", pictured)
		}
	}
}

// manualShellPrelude begins a script for a user who has selected the profile of another cluster.
// Each command that fails prints a line with FAILED.
func manualShellPrelude(t *testing.T) string {
	t.Helper()
	bin := t.TempDir()
	if other := os.Getenv("TUTORIAL_KCTL"); other != "" { // such as an emulated one
		check(t, os.Symlink(other, bin+"/kctl"))
	} else {
		run(t, "go", "build", "-C", "..", "-o", bin, "./cmd/kctl")
	}
	return fmt.Sprintf("exec 2>&1; cd %s; PATH=%s:$PATH\n", t.TempDir(), bin) +
		"export KCTL_CONFIG=$PWD/profiles; kctl profile add production -b 127.0.0.1:1 -X security.protocol=SSL\n" +
		`set +e; trap 'echo "FAILED with $?: $BASH_COMMAND"' ERR` + "\n"
}

// linesPattern matches consecutive whole lines. Spaces may vary, and "..." matches any text.
func linesPattern(text string) *regexp.Regexp {
	pattern := "(?m)"
	for line := range strings.Lines(text) {
		words := regexp.QuoteMeta(strings.Join(strings.Fields(line), " "))
		pattern += "^ *" + strings.NewReplacer(" ", " +", `\.\.\.`, ".*").Replace(words) + "\n"
	}
	return regexp.MustCompile(pattern)
}
