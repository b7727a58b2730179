package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/helpcmd"
	"github.com/karstlog/karst/internal/testkit"
)

// Every command has a man page with its flags and examples, which uses only the macros of man(7).
func TestManPagesMatchHelp(t *testing.T) {
	testkit.Slow(t)
	dir := filepath.Join(t.TempDir(), "man1")
	if _, stderr, status := execute(t, "", "man", "--dir", dir); status != 0 {
		t.Fatal(stderr)
	}
	overview, _, _ := execute(t, "", "man")
	pages := map[string]string{}
	for _, c := range testTree() {
		b, err := os.ReadFile(filepath.Join(dir, "kctl-"+c.Name+".1"))
		if err != nil {
			t.Fatal(err)
		}
		pages[c.Name] = string(b)
		if !strings.Contains(overview, `"kctl\-`+helpcmd.EscapeRoff(c.Name)+`(1)"`) {
			t.Errorf("kctl.1 does not name %s", c.Name)
		}
		if one, _, status := execute(t, "", "man", c.Name); status != 0 || one != pages[c.Name] {
			t.Errorf("kctl man %s: status %d, and not what --dir writes", c.Name, status)
		}
	}
	for _, p := range leafPaths(testTree(), nil) {
		page := pages[p.names[0]]
		for _, g := range cmdline.FlagGroups(p.leaf) {
			for _, f := range g.Flags {
				if !strings.Contains(page, helpcmd.EscapeRoff(cmdline.FlagSyntax(f))) {
					t.Errorf("the page of %s has no %s", p.names[0], cmdline.FlagSyntax(f))
				}
			}
		}
		_, examples := cmdline.SplitDescription(p.leaf)
		for _, e := range examples {
			if !strings.Contains(page, "\n"+helpcmd.EscapeRoff(e)+"\n") {
				t.Errorf("the page of %s has no %q", p.names[0], e)
			}
		}
	}
	macro := regexp.MustCompile(`(?m)^[.'](\w*)`)
	for name, page := range pages {
		for _, m := range macro.FindAllStringSubmatch(page, -1) {
			if !strings.Contains(" TH SH SS TP PP B br nf fi ", " "+m[1]+" ") {
				t.Errorf("the page of %s uses .%s", name, m[1])
			}
		}
	}
	if groff, err := exec.LookPath("groff"); err == nil {
		if out, err := exec.Command(groff, "-man", "-ww", "-z", filepath.Join(dir, "kctl.1"),
			filepath.Join(dir, "kctl-topic.1")).CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("groff: %v\n%s", err, out)
		}
	}
}

func TestUnknownCommandHasNoManPage(t *testing.T) {
	if _, stderr, status := execute(t, "", "man", "topics"); status != exit.NotFound || !strings.Contains(stderr, `"topics"`) {
		t.Errorf("status %d: %s", status, stderr)
	}
}
