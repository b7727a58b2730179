package process

import (
	"bytes"
	"debug/buildinfo"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/karstlog/karst/test/internal/proc"
)

// A release ships what scripts/licenses.sh prints. A new dependency without a license fails here.
func TestEveryLinkedModuleHasItsLicense(t *testing.T) {
	t.Parallel()
	info, err := buildinfo.ReadFile(proc.Binary(t))
	if err != nil || len(info.Deps) == 0 {
		t.Fatalf("no modules in kctl: %v", err)
	}
	licenses := func(env ...string) (printed, printedText string, err error) {
		var stderr bytes.Buffer
		cmd := exec.Command("../../../scripts/licenses.sh", proc.Binary(t))
		cmd.Env, cmd.Stderr = append(cmd.Environ(), env...), &stderr
		out, err := cmd.Output()
		return string(out), stderr.String(), err
	}
	printed, printedText, err := licenses()
	if err != nil {
		t.Fatalf("%v\n%s", err, printedText)
	}
	for _, dep := range info.Deps {
		if !strings.Contains(printed, "\n======== "+dep.Path+"@"+dep.Version+": ") {
			t.Errorf("the license of %s is missing", dep.Path)
		}
	}
	if !strings.Contains(printed, "The Go Authors") {
		t.Error("the texts are missing")
	}

	// In this module cache, the first module has only a notice.
	cache, bare := t.TempDir(), info.Deps[0].Path+"@"+info.Deps[0].Version
	if err := os.CopyFS(filepath.Join(cache, bare), fstest.MapFS{"NOTICE": {Data: []byte("text")}}); err != nil {
		t.Fatal(err)
	}
	if _, printedText, err := licenses("GOMODCACHE=" + cache); err == nil || !strings.HasPrefix(printedText, bare+" has no license") {
		t.Errorf("without the license of %s: %v\n%s", bare, err, printedText)
	}
}
