package proc

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/karstlog/karst/internal/testkit"
)

// Finding is one line of `kctl doctor`.
type Finding struct {
	ID, Severity, Subject, Evidence, Fix string
}

// Commands lists the kctl commands of the fix: those in backquotes, or the whole fix if it is one.
func (f Finding) Commands() (commands []string) {
	if strings.HasPrefix(f.Fix, "kctl ") {
		return []string{f.Fix}
	}
	for i, part := range strings.Split(f.Fix, "`") {
		if i%2 == 1 && strings.HasPrefix(part, "kctl ") {
			commands = append(commands, part)
		}
	}
	return commands
}

// Findings returns doctor's findings with an id, and its exit status. ok is false if doctor could
// not run the check, so that an empty list proves nothing.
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

// AwaitFinding waits until doctor has a finding with an id, and returns the first.
func (c *Cluster) AwaitFinding(id string) Finding {
	c.t.Helper()
	var found []Finding
	testkit.Eventually(c.t, "doctor finds "+id, func() bool {
		found, _, _ = c.Findings(id)
		return len(found) > 0
	})
	return found[0]
}

// AwaitNoFinding waits until doctor has run the check with an id, and has found nothing.
func (c *Cluster) AwaitNoFinding(id string) {
	c.t.Helper()
	testkit.Eventually(c.t, "doctor no longer finds "+id, func() bool {
		found, _, ok := c.Findings(id)
		return ok && len(found) == 0
	})
}

// FollowAdvice waits for a finding, runs the commands of its fix as they are printed, and waits
// until the finding is gone. If the fix offers several ways, pick chooses the commands that contain
// one of its texts.
func (c *Cluster) FollowAdvice(id string, pick ...string) Finding {
	c.t.Helper()
	f := c.AwaitFinding(id)
	ran := 0
	for _, command := range f.Commands() {
		picked := len(pick) == 0
		for _, text := range pick {
			picked = picked || strings.Contains(command, text)
		}
		if picked {
			c.MustShell(command)
			ran++
		}
	}
	if ran == 0 {
		c.t.Fatalf("the fix of %s has no command with %q: %s", id, pick, f.Fix)
	}
	c.AwaitNoFinding(id)
	return f
}

// MustShell gives a command line to the shell, where kctl is the binary under test and talks to
// the cluster. If the command wants a confirmation, it is run again with --yes, as it then advises.
// MustShell fails the test unless the command succeeds.
func (c *Cluster) MustShell(line string) string {
	c.t.Helper()
	bin := c.t.TempDir()
	if err := os.Symlink(Binary(c.t), filepath.Join(bin, "kctl")); err != nil {
		c.t.Fatal(err)
	}
	cmd := exec.Command("/bin/sh", "-c", line)
	cmd.Env = append(cmd.Environ(), "KCTL_BOOTSTRAP_SERVER="+strings.Join(c.Bootstrap(), ","),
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
