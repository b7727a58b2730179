package tidy

import (
	"strings"
	"testing"
)

// A command package is one that declares a part of kctl's command tree. Only main may import it:
// what two commands share belongs in a library.
func TestNoRowAllowsACommandPackage(t *testing.T) {
	commands := map[string]bool{}
	for _, s := range sources(t) {
		if strings.HasPrefix(s.pkg, "cmd/kctl/internal/") && strings.Contains(s.text, "Action:") {
			commands[s.pkg] = true
		}
	}
	for _, known := range []string{"groupcmd", "kafkatools", "records", "doctor"} {
		if !commands["cmd/kctl/internal/"+known] {
			t.Errorf("%s was not recognised as a command package", known)
		}
	}
	for pkg, r := range table(t) {
		if !strings.HasPrefix(pkg, "cmd/kctl/") { // the compiler keeps the rest of the tree out
			continue
		}
		for command := range commands {
			if r.allows(command) {
				t.Errorf("docs/imports.md allows %s to import the command package %s", pkg, command)
			}
		}
	}
}
