package interop

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/sso/ssotest"
	"github.com/karstlog/karst/test/internal/proc"
)

// TestSingleSignOnInChromium runs clients/console_sso.js. The console and the provider have
// different loopback addresses, so the browser treats them as two sites.
func TestSingleSignOnInChromium(t *testing.T) {
	script, chromium := filepath.Join(tool(t, "NODE_CLIENTS"), "console_sso.js"), tool(t, "CHROMIUM")
	free, provider, own := proc.FreeAddrs(t), ssotest.Start(t), certstest.NewCA("ca").Issue("broker")
	args := []string{"--listen", free[0], "--http-addr", "https://" + free[1]}
	for _, set := range append(provider.BrokerSettings(t), "authorizer.class.name=karst", "super.users=User:ANONYMOUS;User:ann",
		"ssl.keystore.location="+certstest.WriteTempFile(t, own.KeyPEM+own.CertPEM)) {
		args = append(args, "--set", set)
	}
	s := serveOn(t, free[0], args...)
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()
	console := "https://" + free[1]
	if out, err := exec.CommandContext(ctx, "node", script, chromium, console, provider.URL).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if log := s.Log(); !strings.Contains(log, "console   "+console) {
		t.Errorf("kctl serve did not print the console's address:\n%s", log)
	}
}
