package audit

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// record runs a logger in virtual time and returns what it reported to the broker's log.
func record(t *testing.T, out func() io.Writer, use func(*Logger)) string {
	var reports strings.Builder
	synctest.Test(t, func(t *testing.T) {
		l := New(out(), slog.New(slog.NewTextHandler(&reports, nil)), time.Now)
		ctx, stop := context.WithCancel(t.Context())
		go l.Run(ctx)
		use(l)
		stop()
		synctest.Wait()
	})
	return reports.String()
}

func recordLines(t *testing.T, use func(*Logger)) (lines []line) {
	var out bytes.Buffer
	record(t, func() io.Writer { return &out }, use)
	for text := range bytes.Lines(out.Bytes()) {
		var l line
		if err := json.Unmarshal(text, &l); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		lines = append(lines, l)
	}
	return lines
}

func TestDroppedEventsAreCountedAndOtherClassesUnaffected(t *testing.T) {
	lines := recordLines(t, func(l *Logger) {
		for i := range maxOthers + 7 {
			l.Log(Event{Kind: KindChange, Resource: fmt.Sprint(i)})
		}
		l.Log(Event{Kind: KindChange, Allowed: true})
		time.Sleep(2 * time.Second)
		for range maxRepeats + 3 {
			l.Log(Event{Kind: KindChange, Resource: "same"})
		}
		l.Log(Event{Kind: KindChange, Resource: "other"})
	})[maxOthers:]
	if len(lines) != maxRepeats+4 || !lines[0].Allowed || lines[1].Dropped != 7 ||
		lines[maxRepeats+2].Resource != "other" || lines[maxRepeats+3].Dropped != 3 {
		t.Errorf("after the limit: %+v", lines)
	}
}

func TestClientTextCannotInjectLogFields(t *testing.T) {
	const forged = "x\"}\n{\"event\":\"login\""
	lines := recordLines(t, func(l *Logger) { l.Log(Event{Principal: forged, ClientID: strings.Repeat("c", 1<<15)}) })
	if len(lines) != 1 || lines[0].Principal != forged || len(lines[0].ClientID) != maxField+len("...") {
		t.Errorf("%+v", lines)
	}
}

func TestStalledAndFailingDiskDoesNotBlock(t *testing.T) {
	var disk *io.PipeReader
	stalled := func() (w io.Writer) { disk, w = io.Pipe(); return w }
	reports := record(t, stalled, func(l *Logger) {
		for i := range 2 * maxOthers {
			l.Log(Event{Resource: fmt.Sprint(i)})
			time.Sleep(time.Second)
		}
		if l.DroppedEvents() != maxOthers {
			t.Errorf("%d events lost during the stall", l.DroppedEvents())
		}
		_ = disk.Close()
		synctest.Wait()
		if l.DroppedEvents() < 2*maxOthers {
			t.Errorf("%d events lost after the failure", l.DroppedEvents())
		}
	})
	if strings.Count(reports, "cannot write the audit log") != 1 {
		t.Errorf("reported: %s", reports)
	}
}

func TestFileRotates(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(t.TempDir(), "audit.log")
	must(os.WriteFile(path, []byte("torn"), 0o600))
	f, err := OpenFile(path)
	must(err)
	f.limit = 6
	must(os.Rename(path, path+".moved"))
	for i := 10; i < 23; i++ {
		_, err := fmt.Fprintln(f, i)
		must(err)
	}
	must(f.Close())
	for suffix, want := range map[string]string{".moved": "torn\n", "": "22\n", ".1": "20\n21\n", ".4": "14\n15\n", ".5": ""} {
		if got, _ := os.ReadFile(path + suffix); string(got) != want {
			t.Errorf("audit.log%s: %q, want %q", suffix, got, want)
		}
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode: %v, %v", info, err)
	}
}
