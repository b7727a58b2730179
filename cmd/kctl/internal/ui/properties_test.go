package ui

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPrivateKeyLinesAreNotSentAsPropertyNames(t *testing.T) {
	file := filepath.Join(t.TempDir(), "add.properties")
	if err := os.WriteFile(file, []byte("ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIGHCanary\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := new(Session).ReadProperties(file)
	if err == nil || !strings.Contains(err.Error(), "line 2: not a setting") || strings.Contains(err.Error(), "Canary") {
		t.Error(err)
	}
}
