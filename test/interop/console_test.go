package interop

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestConsoleInChromium runs clients/console_browser.js. With SCREENSHOTS=dir it saves each page at two widths.
func TestConsoleInChromium(t *testing.T) {
	script, chromium := filepath.Join(tool(t, "NODE_CLIENTS"), "console_browser.js"), tool(t, "CHROMIUM")
	free := freeAddrs(t)
	s := serveOn(t, free[0], "--listen", "PLAINTEXT://"+free[0]+",SASL_PLAINTEXT://"+free[2], "--http-addr", free[1],
		"--set", "sasl.enabled.mechanisms=PLAIN", "--set", "super.users=User:ANONYMOUS;User:ops",
		"--set", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"--set", `listener.name.sasl_plaintext.plain.sasl.jaas.config=`+
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_ops="secret";`)
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "node", script, chromium, s.addr, "http://"+free[1]).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if log := run(t, nil, "cat", s.log.Name()); !strings.Contains(log, "console   http://"+free[1]) {
		t.Error("kctl serve did not print the console's address")
	}
}
