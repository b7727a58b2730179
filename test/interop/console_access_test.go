package interop

import (
	"context"
	"crypto/rand"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestAccessInChromium saves pictures in the directory SCREENSHOTS, if that is set.
func TestAccessInChromium(t *testing.T) {
	script, chromium := filepath.Join(tool(t, "NODE_CLIENTS"), "console_access.js"), tool(t, "CHROMIUM")
	c := serveCluster(t, "authorizer.class.name=karst", "allow.everyone.if.no.acl.found=true")
	do := func(stdin, line string) {
		run(t, strings.NewReader(stdin), kctl(t), append(strings.Fields(line), "-b", c.bootstrap())...)
	}
	do("", "topic create orders --assignments 0:1")
	do("", "topic create solo --assignments 0:2")
	do(strings.Repeat(strings.Repeat(rand.Text(), 400)+"\n", 500), "produce orders --compression none")
	do("secret", "user create admin --password-file -")
	do("", "acl create --allow admin --role admin") // this revokes everybody else's access
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, "node", script, chromium, "http://"+c.Brokers[0].HTTP).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
