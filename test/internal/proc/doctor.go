package proc

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/testkit"
)

// Finding is one line of `kctl doctor`.
type Finding struct {
	ID, Severity, Subject, Evidence, Fix string
}

// Commands lists the commands of the fix: those in backquotes, or the whole fix if it is one.
func (f Finding) Commands() (commands []string) {
	if strings.HasPrefix(f.Fix, "kctl ") {
		return []string{f.Fix}
	}
	for i, part := range strings.Split(f.Fix, "`") {
		if i%2 == 1 && (strings.HasPrefix(part, "kctl ") || strings.HasPrefix(part, "chmod ")) {
			commands = append(commands, part)
		}
	}
	return commands
}

// Findings returns doctor's findings with an id, and its exit status. ok is false if doctor could
// not run the check, and an empty list then has no meaning.
func (c *Cluster) Findings(id string) (found []Finding, status int, ok bool) {
	c.t.Helper()
	out, _, status := c.Kctl("doctor", "--only", id, "-o", "json")
	var all []Finding
	ok = json.Unmarshal([]byte(out), &all) == nil && (status == 0 || status == 10)
	for _, f := range all {
		if f.ID == id {
			found = append(found, f)
		} else if f.ID == "not-checked" {
			ok = false
		}
	}
	return found, status, ok
}

// awaitFindings runs doctor until ok accepts its findings, and returns them.
func (c *Cluster) awaitFindings(id, what string, ok func(found []Finding, checked bool) bool) (found []Finding) {
	c.t.Helper()
	testkit.AwaitCostly(c.t, func() error {
		var checked bool
		found, _, checked = c.Findings(id)
		return testkit.ErrorUnless(ok(found, checked), "%s; the last findings: %+v", what, found)
	})
	return found
}

func (c *Cluster) awaitSome(id string) []Finding {
	c.t.Helper()
	return c.awaitFindings(id, "doctor finds "+id, func(found []Finding, _ bool) bool { return len(found) > 0 })
}

// AwaitFinding waits until doctor has a finding with an id, and returns the first.
func (c *Cluster) AwaitFinding(id string) Finding {
	c.t.Helper()
	return c.awaitSome(id)[0]
}

// AwaitNoFinding waits until doctor has run the check with an id, and has found nothing.
func (c *Cluster) AwaitNoFinding(id string) {
	c.t.Helper()
	c.awaitFindings(id, "doctor no longer finds "+id, func(found []Finding, checked bool) bool {
		return checked && len(found) == 0
	})
}

// ApplyDoctorFix waits for a finding, runs the commands of its fix as they are printed, and waits
// until the finding is gone. If the fix offers alternatives, pick selects the commands that contain
// one of its strings. If several findings have the id, it fixes all of them and returns the first.
func (c *Cluster) ApplyDoctorFix(id string, pick ...string) Finding {
	c.t.Helper()
	found := c.awaitSome(id)
	c.runFixCommands(found, pick)
	c.AwaitNoFinding(id)
	return found[0]
}

// ApplyDoctorFixWith is ApplyDoctorFix for a fix with manual steps, such as a restart or a choice.
// steps performs them, and calls RunFixCommands for the commands.
func (c *Cluster) ApplyDoctorFixWith(id string, steps func(Finding)) {
	c.t.Helper()
	for _, f := range c.awaitSome(id) {
		steps(f)
	}
	c.AwaitNoFinding(id)
}

// RunFixCommands runs the commands of a fix that pick chooses, and returns what they have printed.
func (c *Cluster) RunFixCommands(f Finding, pick ...string) string {
	c.t.Helper()
	return c.runFixCommands([]Finding{f}, pick)
}

// runFixCommands runs a command only once if several findings have it.
func (c *Cluster) runFixCommands(found []Finding, pick []string) (printed string) {
	c.t.Helper()
	var ran []string
	for _, f := range found {
		for _, command := range f.Commands() {
			has := func(text string) bool { return strings.Contains(command, text) }
			if (len(pick) == 0 || slices.ContainsFunc(pick, has)) && !slices.Contains(ran, command) {
				printed, ran = printed+c.MustShell(command), append(ran, command)
			}
		}
	}
	if len(ran) == 0 {
		c.t.Fatalf("the fix of %s has no command with %q: %s", found[0].ID, pick, found[0].Fix)
	}
	return printed
}

// MustShell runs a command line in a shell in which kctl is the binary under test and connects to
// the cluster. If the command asks for confirmation, MustShell runs it again with --yes, as the
// error advises. It fails the test unless the command succeeds.
func (c *Cluster) MustShell(line string) string {
	c.t.Helper()
	bin := c.t.TempDir()
	kctl, err := filepath.Abs(cmp.Or(c.kctl, Binary(c.t)))
	if err == nil {
		err = os.Symlink(kctl, filepath.Join(bin, "kctl"))
	}
	if err != nil {
		c.t.Fatal(err)
	}
	cmd := exec.Command("/bin/sh", "-c", line)
	cmd.Dir = bin // no command may depend on the working directory
	cmd.Env = append(cmd.Environ(), "KCTL_BOOTSTRAP_SERVER="+strings.Join(c.BootstrapServers(), ","),
		"PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	if err != nil && strings.Contains(string(out), "needs a confirmation") && !strings.HasSuffix(line, " --yes") {
		return c.MustShell(line + " --yes")
	}
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}
