package interop

import (
	"context"
	"fmt"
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
		"--set", "mirror.metadata.refresh.interval.ms=1000",
		"--store", "file://"+t.TempDir(), "--set", "karst.backup=true",
		"--set", "sasl.enabled.mechanisms=PLAIN", "--set", "super.users=User:ANONYMOUS;User:ops",
		"--set", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"--set", `listener.name.sasl_plaintext.plain.sasl.jaas.config=`+
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_ops="secret";`)
	mirrorForConsole(t, s.addr)
	backupsForConsole(t, s.addr)
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "node", script, chromium, s.addr, "http://"+free[1]).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if log := run(t, nil, "cat", s.log.Name()); !strings.Contains(log, "console   http://"+free[1]) {
		t.Error("kctl serve did not print the console's address")
	}
}

// mirrorForConsole creates the mirror "old", with a pending deletion and a user whose name is
// markup.
func mirrorForConsole(t *testing.T, addr string) {
	free := freeAddrs(t)
	source := serveOn(t, free[0], "--listen", "PLAINTEXT://"+free[0], "--http-addr", free[1],
		"--set", "super.users=User:ANONYMOUS",
		"--set", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer").addr
	on := func(broker string, args ...string) {
		run(t, strings.NewReader("a\nb\n"), kctl(t), append(args, "-b", broker)...)
	}
	on(source, "topic", "create", "legacy", "-p", "2")
	on(source, "produce", "legacy")
	on(source, "acl", "create", "--allow", "<script>alert(1)</script>", "--op", "read", "--topic", "legacy")
	await(t, func() error { // until the cluster has its level
		out, err := exec.Command(kctl(t), "mirror", "create", "old", "--from", source, "-b", addr).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	on(source, "topic", "alter", "legacy", "-c", "retention.ms=3600000")
}

// backupsForConsole backs up the tiered topic clicks, and restores it as clicks-noon.
func backupsForConsole(t *testing.T, addr string) {
	for _, line := range []string{
		"topic create clicks -p 2 -c remote.storage.enable=true", "produce clicks", "backup create --keep",
		"backup restore --topic clicks --as clicks-noon",
	} {
		run(t, strings.NewReader("a\nb\n"), kctl(t), append(strings.Fields(line), "-b", addr)...)
	}
}
