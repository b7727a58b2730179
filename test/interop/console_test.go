package interop

import (
	"context"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// TestConsoleInChromium runs clients/console_browser.js. With SCREENSHOTS=dir it saves each page at two widths.
func TestConsoleInChromium(t *testing.T) {
	script, chromium := filepath.Join(tool(t, "NODE_CLIENTS"), "console_browser.js"), tool(t, "CHROMIUM")
	free := proc.FreeAddrs(t)
	s := serveOn(t, free[0], "--listen", "PLAINTEXT://"+free[0]+",SASL_PLAINTEXT://"+free[2], "--http-addr", free[1],
		"--set", "mirror.metadata.refresh.interval.ms=1000",
		"--store", "file://"+t.TempDir(), "--set", "karst.backup=true",
		"--set", "sasl.enabled.mechanisms=PLAIN", "--set", "super.users=User:ANONYMOUS;User:ops",
		"--set", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"--set", `listener.name.sasl_plaintext.plain.sasl.jaas.config=`+
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_ops="secret" user_viewer="secret";`)
	mirrorForConsole(t, s.Addr)
	backupsForConsole(t, s.Addr)
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "node", script, chromium, s.Addr, "http://"+free[1]).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if log := s.Log(); !strings.Contains(log, "console   http://"+free[1]) {
		t.Error("kctl serve did not print the console's address")
	}
}

// The test runs the commands that the console shows for an empty cluster and for one without
// security, exactly as they are printed.
func TestConsoleCommandsWorkAsPrinted(t *testing.T) {
	free, dir := proc.FreeAddrs(t), t.TempDir()
	s := serveOn(t, free[0], "--listen", "PLAINTEXT://"+free[0], "--http-addr", free[1])
	shell := func(path string) *exec.Cmd {
		var script []string
		testkit.Await(t, func() error {
			resp, err := http.Get("http://" + free[1] + path)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			if script = regexp.MustCompile(`(?s)<pre><code>(.*?)</code>`).FindStringSubmatch(string(body)); script == nil {
				return fmt.Errorf("%v: %s", err, body)
			}
			return nil
		})
		text := strings.Replace(html.UnescapeString(script[1]), "127.0.0.1:9092", free[0], 1)
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", strings.Replace(text, "kctl serve",
			"exec kctl serve --http-addr "+free[1], 1))
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
		return cmd
	}
	if err := os.Symlink(kctl(t), filepath.Join(dir, "kctl")); err != nil {
		t.Fatal(err)
	}
	secure := shell("/users")
	if out, err := shell("/").CombinedOutput(); err != nil || !strings.Contains(string(out), "first record") {
		t.Fatalf("%v: %s", err, out)
	}
	stop(t, s)
	if err := secure.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = secure.Wait() }) // the test's context kills it
	testkit.Await(t, func() error {
		password, _ := os.ReadFile(filepath.Join(dir, "admin.pw")) // not there at first
		r, _ := http.NewRequest(http.MethodGet, "http://"+free[1]+"/users?format=csv", nil)
		r.SetBasicAuth("admin", strings.TrimSpace(string(password)))
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return errors.New(resp.Status)
		}
		return nil
	})
}

// mirrorForConsole creates the mirror "old", with a pending deletion and a user whose name is
// markup.
func mirrorForConsole(t *testing.T, addr string) {
	source := serve(t, "--set", "super.users=User:ANONYMOUS",
		"--set", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer").Addr
	on := func(broker string, args ...string) {
		run(t, strings.NewReader("a\nb\n"), kctl(t), append(args, "-b", broker)...)
	}
	on(source, "topic", "create", "legacy", "-p", "2")
	on(source, "produce", "legacy")
	on(source, "acl", "create", "--allow", "<script>alert(1)</script>", "--op", "read", "--topic", "legacy")
	on(addr, "mirror", "create", "old", "--from", source)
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
