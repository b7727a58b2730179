package preauth

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// pipes is a listener in memory.
type pipes struct {
	net.Listener
	conns chan net.Conn
}

func (p pipes) Close() error { close(p.conns); return nil }

func (p pipes) Accept() (net.Conn, error) {
	if nc, ok := <-p.conns; ok {
		return nc, nil
	}
	return nil, net.ErrClosed
}

// serveHTTP returns a function that sends text on a new connection. /tail is admitted, and responds
// with a line after an hour. /login takes two seconds to check a form.
func serveHTTP(t *testing.T, l *Limiter) func(text string) *bufio.Reader {
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/login" && r.FormValue("user") != "" {
			time.Sleep(2 * time.Second)
		}
		if r.URL.Path == "/tail" {
			AdmitRequest(r.Context())
			if r.URL.RawQuery == "exempt" {
				ExemptRequest(r.Context())
			}
			select {
			case <-time.After(time.Hour):
				fmt.Fprintln(w, "record")
			case <-r.Context().Done():
			}
		}
	})}
	p := pipes{conns: make(chan net.Conn)}
	guarded := l.ConfigureHTTP(server, p, false)
	go func() { _ = server.Serve(guarded) }() // it ends with the test
	t.Cleanup(func() { _ = server.Close(); time.Sleep(time.Second) })
	return func(text string) *bufio.Reader {
		client, served := net.Pipe()
		p.conns <- served
		go func() { _, _ = io.WriteString(client, text) }() // the server may close first
		synctest.Wait()
		return bufio.NewReader(client)
	}
}

func TestUnauthenticatedHTTPTimesOutButAdmittedStreamDoesNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{Slots: 10})
		send, start := serveHTTP(t, l), time.Now()
		tail := send("GET /tail HTTP/1.1\r\nHost: x\r\n\r\n")
		for range 30 {
			send("GET / HTTP/1.1\r\n")
		}
		_, _ = io.ReadAll(send("GET / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n")) // only its end matters
		if took := time.Since(start); took > 30*time.Second {
			t.Errorf("a request without its body stayed %v", took)
		}
		for header, want := range map[int]string{32 << 10: "200", 64 << 10: "431"} {
			status, _ := send("GET / HTTP/1.1\r\nHost: x\r\nA: " + strings.Repeat("a", header) + "\r\n\r\n").ReadString('\n')
			if !strings.Contains(status, want) {
				t.Errorf("a header of %d bytes: %q, want %s", header, status, want)
			}
		}
		if all, _ := io.ReadAll(tail); !strings.HasSuffix(string(all), "record\n") {
			t.Errorf("the stream ended with %q", all)
		}
		synctest.Wait()
		if slots, bytes := l.Used(); slots != 0 || bytes != 0 || l.mu.admitted != (usage{}) {
			t.Errorf("%d seats, %d bytes and %+v are left", slots, bytes, l.mu.admitted)
		}
	})
}

func TestLoginFormIsNotEvictedDuringPasswordCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		send := serveHTTP(t, New(Options{Slots: 10}))
		login := send("POST /login HTTP/1.1\r\nHost: x\r\nContent-Type: application/x-www-form-urlencoded\r\n" +
			"Content-Length: 8\r\n\r\nuser=ann")
		for range 15 {
			send("GET / HTTP/1.1\r\n")
		}
		if status, err := login.ReadString('\n'); !strings.Contains(status, "200") {
			t.Errorf("%q, %v", status, err)
		}
	})
}

func TestExemptStreamsDoNotCountTowardLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{Slots: 10})
		send := serveHTTP(t, l)
		var tails []*bufio.Reader
		for _, query := range slices.Concat(slices.Repeat([]string{"exempt"}, 30), make([]string, 10), []string{"exempt"}) {
			tails = append(tails, send("GET /tail?"+query+" HTTP/1.1\r\nHost: x\r\n\r\n"))
		}
		time.Sleep(time.Minute)
		for range 30 {
			send("GET / HTTP/1.1\r\n")
		}
		for i, tail := range tails {
			if status, err := tail.ReadString('\n'); !strings.Contains(status, "200") {
				t.Fatalf("stream %d: %q %v", i, status, err)
			}
		}
	})
}

func TestExpectContinueRequestGetsImmediateResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		send, start := serveHTTP(t, New(Options{Slots: 10})), time.Now()
		response := send("POST / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 8\r\n\r\n")
		status, err := response.ReadString('\n') // the handler does not ask for the body
		if took := time.Since(start); !strings.Contains(status, "200") || took != 0 {
			t.Errorf("%q, %v after %v", status, err, took)
		}
	})
}
