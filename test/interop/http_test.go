package interop

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// emptyPage serves a page on an origin of its own.
func emptyPage(t *testing.T) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<!doctype html><title>page</title><body>")
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func httpBrowser(t *testing.T, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	t.Cleanup(cancel)
	script := filepath.Join(tool(t, "NODE_CLIENTS"), "http_browser.js")
	return exec.CommandContext(ctx, "node", append([]string{script, tool(t, "CHROMIUM")}, args...)...)
}

func TestOnlyListedOriginsUseTheHTTPAPI(t *testing.T) {
	listed, other := emptyPage(t), emptyPage(t)
	s := serve(t, "--set", "karst.http.origins="+listed)
	run(t, nil, kctl(t), "topic", "create", "orders", "-p", "1", "-b", s.Addr)
	testkit.Await(t, func() error { return post("http://"+s.HTTP+"/v1/topics/orders/records", "") })
	browser := httpBrowser(t, "origins", listed, other, "http://"+s.HTTP, "../../docs/http.md")
	if out, err := browser.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// post writes lines of JSON.
func post(url, lines string) error {
	resp, err := http.Post(url, "application/x-ndjson", strings.NewReader(lines))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %.300s", resp.Status, text)
	}
	return nil
}

// The page reads from the first broker, and the test writes through the third. The second broker is
// killed and then the first, each while records are in flight.
func TestEventSourceMissesNoRecord(t *testing.T) {
	page := emptyPage(t)
	c := serveCluster(t, "karst.http.origins="+page)
	topic := func(n int) string { return "http://" + c.Brokers[n].HTTP + "/v1/topics/numbers" }
	run(t, nil, kctl(t), "topic", "create", "numbers", "-p", "3", "-b", c.bootstrap())
	for n := range c.Brokers {
		testkit.Await(t, func() error { return post(topic(n)+"/records", "") })
	}
	browser := httpBrowser(t, "stream", page, "http://"+c.Brokers[0].HTTP)
	var printed strings.Builder
	browser.Stderr = &printed
	out, err := browser.StdoutPipe()
	if err != nil || browser.Start() != nil {
		t.Fatalf("the browser does not start: %v", err)
	}
	counts := bufio.NewScanner(out)
	reached := func(line string) {
		for counts.Scan() {
			if counts.Text() == line {
				return
			}
		}
		t.Fatalf("the page has not reached %s: %v\n%s", line, browser.Wait(), &printed)
	}
	repeated := 0 // records whose request has failed, and which may be written twice
	write := func(from, to, partitions int) {
		for ; from < to; from += 500 {
			var lines strings.Builder
			for n := from; n < from+500; n++ {
				fmt.Fprintf(&lines, `{"partition":%d,"value":%d}`+"\n", n%partitions, n)
			}
			testkit.Await(t, func() error {
				err := post(topic(2)+"/records", lines.String())
				if err != nil && strings.HasPrefix(err.Error(), "50") {
					repeated += 500
				}
				return err
			})
		}
	}
	killDuring := func(b *proc.Broker, from, to int) {
		write(from, from+5000, 3)
		time.AfterFunc(5*time.Millisecond, b.Kill)
		write(from+5000, to, 3)
		<-b.Exited()
	}
	reached("open")
	killDuring(c.Brokers[1], 0, 30_000)
	reached("30000")
	c.Brokers[1].StartWithoutWaiting()
	c.awaitHealthy()
	killDuring(c.Brokers[0], 30_000, 70_000)
	run(t, nil, kctl(t), "topic", "add-partitions", "numbers", "--to", "4", "-b", c.bootstrap())
	c.Brokers[0].StartWithoutWaiting()
	write(70_000, 100_000, 4)
	reached("100000")
	if err := browser.Wait(); err != nil {
		t.Fatalf("%v\n%s", err, &printed)
	}

	testkit.Await(t, func() error {
		var described struct{ Partitions []struct{ End int } }
		resp, err := http.Get(topic(2))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		err = json.NewDecoder(resp.Body).Decode(&described)
		stored := 0
		for _, p := range described.Partitions {
			stored += p.End
		}
		if stored < 100_000 || stored > 100_000+repeated {
			return fmt.Errorf("%d records are stored, and %d were sent again: %v", stored, repeated, err)
		}
		return nil
	})
}
