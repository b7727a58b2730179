package proc

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

var released = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("KCTL_RELEASED"); path != "" {
		return path, nil
	}
	mod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	var stderr strings.Builder
	cmd := exec.Command(filepath.Join(filepath.Dir(string(mod)), "scripts", "released.sh"))
	cmd.Stderr = &stderr
	path, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("build the released kctl: %w\n%s", err, stderr.String())
	}
	return strings.TrimSpace(string(path)), nil
})

// Released is the path of the last release's kctl, built by scripts/released.sh unless KCTL_RELEASED names one.
func Released(t testing.TB) string {
	t.Helper()
	path, err := released()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// SetBinary replaces the broker's binary from the next start on.
func (b *Broker) SetBinary(path string) { b.o.Binary = path }
