package securitycmd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func TestGeneratedPasswordNeverReplacesAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	if err := writePassword(file, "first"); err != nil {
		t.Fatal(err)
	}
	status, _ := exit.Classify(writePassword(file, "second"))
	if text, err := os.ReadFile(file); status != exit.Conflict || string(text) != "first\n" {
		t.Errorf("status %d, file %q, %v", status, text, err)
	}
}
