package process

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// On a busy machine the collector falls behind, and RSS shows that rather than the streams.
var stalledRSS = flag.Bool("stalled-rss", false, "whether TestThousandStalledStreams also limits the RSS")

func TestThousandStalledStreams(t *testing.T) {
	testkit.Slow(t)
	const streams, limit = 1000, 128 << 20
	if vfs.DescriptorLimit() < 16*streams {
		testkit.SkipOrFail(t, "the limit of open files is too low")
	}
	b := proc.New(t, proc.Options{Env: []string{"GOGC=100"}})
	b.Start()
	e2ekit.Create(t, e2ekit.Client(t, b.Addr), "t", 2)
	const path = "/v1/topics/t/records"
	call := func(method, uri, body string, status int) {
		t.Helper()
		r, _ := http.NewRequestWithContext(e2ekit.Within(t), method, "http://"+b.HTTP+uri, strings.NewReader(body)) // valid
		r.Header.Set("Content-Type", "application/x-ndjson")
		r.Close = true
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != status {
			t.Fatalf("%s %s: %s %.200s", method, uri, resp.Status, text)
		}
	}
	for range 100 {
		call("POST", path, strings.Repeat(`{"value":"`+strings.Repeat("x", 1000)+`"}`, 64), 200)
	}
	goroutines, connections := b.Metric("go_goroutines"), b.Metric("karst_connections")
	before := b.MemoryStat("RssAnon")

	// With small segments and buffers, the kernel takes only some kilobytes of each stream.
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 536) // only saves time
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4096)
		})
	}}
	var conns []net.Conn
	begun := time.Now()
	for i := range streams {
		c, err := dialer.Dial("tcp", b.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		conns = append(conns, c)
		if i == streams-1 { // the others leave room for reads and writes
			call("GET", path+"?max=1000", "", 200)
			b.Await("the end of that read", func() bool { return b.Metric("karst_http_readers") < streams })
		}
		fmt.Fprintf(c, "GET %s?start=start HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n", path)
		if line, err := bufio.NewReaderSize(c, 32).ReadString('\n'); !strings.Contains(line, " 200 ") {
			t.Fatalf("stream %d: %q %v", i, line, err)
		}
	}
	call("POST", path, "{}", 200)
	resident := b.MemoryStat("RssAnon")
	call("GET", "/debug/pprof/heap?gc=1", "", 200)
	live := int64(b.Metric("go_memstats_heap_alloc_bytes") + b.Metric("go_memstats_stack_inuse_bytes"))
	t.Logf("RssAnon %d MiB, and %d before; %d MiB are in use", resident>>20, before>>20, live>>20)
	// Only a minute without progress may have ended a stream.
	if open := b.Metric("karst_http_readers"); open != streams && time.Since(begun) < time.Minute {
		t.Errorf("%v streams are open", open)
	}
	if live > limit*3/4 || *stalledRSS && resident > limit {
		t.Error("that is too much memory")
	}
	for _, c := range conns {
		_ = c.Close() // it has unread data
	}
	// An idle connection to the broker stays for a minute, with two goroutines at most.
	b.Await("the end of the streams", func() bool {
		idle := b.Metric("karst_connections")
		return b.Metric("karst_http_readers") == 0 && idle <= 256+connections &&
			b.Metric("go_goroutines") <= goroutines+2*idle
	})
}
