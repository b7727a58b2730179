package interop

import (
	"bufio"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestTailAndSearchDuringFailuresInChromium runs clients/console_tail.js, which uses the console of
// broker 1. The script prints one request per line, and waits for a line in response.
func TestTailAndSearchDuringFailuresInChromium(t *testing.T) {
	script, chromium := filepath.Join(tool(t, "NODE_CLIENTS"), "console_tail.js"), tool(t, "CHROMIUM")
	c := serveCluster(t)
	c.MustKctl("topic", "create", "t", "-p", "3") // each broker leads one partition
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	node := exec.CommandContext(ctx, "node", script, chromium, "http://"+c.Broker(1).HTTP)
	node.Stderr = t.Output()
	responses, err := node.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	requests, err := node.StdoutPipe()
	if err == nil {
		err = node.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = responses.Close() // ends the script if the test has failed
		if err := node.Wait(); err != nil {
			t.Error(err)
		}
	}()
	written := 0
	for in := bufio.NewScanner(requests); in.Scan(); {
		var verb, response string
		var n int
		_, _ = fmt.Sscan(in.Text(), &verb, &n) // a command has no number
		switch verb {
		case "produce":
			var records strings.Builder
			for range n {
				fmt.Fprintf(&records, `{"partition":%d,"value":{"n":%d,"fifth":%t}}`+"\n", written%3, written, written%5 == 0)
				written++
			}
			run(t, strings.NewReader(records.String()), kctl(t), "produce", "t", "--input", "jsonl",
				"--keep-partitions", "-b", c.bootstrap())
		case "kctl":
			response = strings.Join(lines(c.MustKctl(strings.Fields(in.Text())[1:]...)), ",")
		case "kill":
			c.Broker(n).Kill()
		case "start":
			c.Start()
		case "freeze":
			c.Broker(n).Signal(syscall.SIGSTOP)
		case "thaw":
			c.Broker(n).Signal(syscall.SIGCONT)
		}
		if _, err := fmt.Fprintf(responses, "[%s]\n", response); err != nil {
			t.Fatal(err)
		}
	}
}
