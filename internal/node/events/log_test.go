package events

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const day = 24 * time.Hour

// logFixture runs a Log in a synctest bubble.
type logFixture struct {
	*testing.T
	log   *Log
	mem   *vfs.Mem
	disk  *vfs.Faulty
	shift time.Duration // added to the clock after the next restart
	stop  func()
}

func withLog(t *testing.T, test func(*logFixture)) {
	synctest.Test(t, func(t *testing.T) {
		r := &logFixture{T: t, mem: vfs.NewMem(1), stop: func() {}}
		r.disk = vfs.NewFaulty(r.mem)
		r.restart()
		defer func() { r.stop() }()
		test(r)
	})
}

func (r *logFixture) restart() {
	r.stop()
	shift := r.shift
	log := Open(Options{
		Cutoff: func(term time.Duration) time.Time { return time.Now().Add(-term) },
		FS:     r.disk, Dir: "/", Broker: 1, Failures: taskhealth.NewTracker(),
		Wall: func() time.Time { return time.Now().Add(shift) },
	})
	ctx, cancel := context.WithCancel(r.Context())
	go func() { _ = log.Run(ctx) }()
	r.log, r.stop = log, func() { cancel(); synctest.Wait() }
	synctest.Wait()
}

func (r *logFixture) add(texts ...string) {
	for _, text := range texts {
		r.log.Append(kctlmsg.Event{Kind: kctlmsg.EventKindUserChange, Text: text})
		time.Sleep(time.Millisecond)
	}
	synctest.Wait()
}

func (r *logFixture) file() []byte {
	b, _, err := vfs.ReadFile(r.mem, "/"+FileName)
	if err != nil {
		r.Fatal(err)
	}
	return b
}

func (r *logFixture) setFile(b []byte) {
	r.stop()
	if err := vfs.WriteAtomic(r.mem, "/"+FileName, b); err != nil {
		r.Fatal(err)
	}
	r.restart()
}

// expect checks the events that a restart would find after a kill, and the gaps other than the one
// at the start of the history.
func (r *logFixture) expect(texts string, gaps ...kctlmsg.EventGapReason) {
	r.Helper()
	synctest.Wait()
	page := Open(Options{FS: r.mem, Dir: "/", Wall: time.Now}).page(kctlmsg.EventQuery{})
	if got := textsOf(page); got != texts || !slices.Equal(reasonsOf(page), gaps) {
		r.Fatalf("the file has %q with gaps %v, want %q with %v", got, page.Gaps, texts, gaps)
	}
}

func textsOf(page kctlmsg.EventPage) string {
	var texts []string
	for _, e := range slices.Backward(page.Events) {
		texts = append(texts, e.Text)
	}
	return strings.Join(texts, " ")
}

func reasonsOf(page kctlmsg.EventPage) (reasons []kctlmsg.EventGapReason) {
	for _, g := range page.Gaps {
		if g.Reason != kctlmsg.EventGapBeginsLater {
			reasons = append(reasons, g.Reason)
		}
	}
	return reasons
}

func TestEventsSurviveKillAndPowerLoss(t *testing.T) {
	withLog(t, func(r *logFixture) {
		r.add("a", "b\nc")
		r.expect("a b\nc")
		time.Sleep(2 * syncDelay)
		r.mem.LoseUnsyncedData()
		r.restart()
		r.add("d")
		r.expect("a b\nc d")
	})
}

func TestTornTailIsDroppedAndCorruptionIsReported(t *testing.T) {
	withLog(t, func(r *logFixture) {
		r.add("first", "second", "third")
		whole := r.file()
		for n := bytes.LastIndexByte(whole[:len(whole)-1], '\n') + 1; n < len(whole); n++ {
			r.setFile(whole[:n])
			r.add("next")
			r.expect("first second next")
		}
		r.setFile(bytes.Replace(whole, []byte("second"), []byte("sekond"), 1))
		r.add("next")
		r.expect("first third next", kctlmsg.EventGapCorrupt)
	})
}

func TestFailingDiskIsReportedAndLosesNothing(t *testing.T) {
	for name, fault := range map[string]func(vfs.Op) *vfs.Fault{
		"full":  func(vfs.Op) *vfs.Fault { return &vfs.Fault{Err: syscall.ENOSPC} },
		"syncs": vfs.FailSyncs(syscall.EIO),
	} {
		t.Run(name, func(t *testing.T) {
			withLog(t, func(r *logFixture) {
				r.add("a")
				r.disk.SetHook(fault)
				r.add("b", "c")
				time.Sleep(time.Minute)
				failures := r.log.o.Failures.Failures
				if got := textsOf(r.log.page(kctlmsg.EventQuery{})); got != "a b c" || len(failures()) != 1 {
					r.Fatalf("readers get %q, and the failures are %v", got, failures())
				}
				r.disk.SetHook(nil)
				time.Sleep(time.Minute)
				r.mem.LoseUnsyncedData()
				r.expect("a b c")
				if len(failures()) > 0 {
					r.Fatal(failures())
				}
			})
		})
	}
}

func TestUnreadableFileIsNotOverwritten(t *testing.T) {
	withLog(t, func(r *logFixture) {
		r.add("a")
		r.stop()
		r.disk.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpRead {
				return &vfs.Fault{Err: syscall.EIO}
			}
			return nil
		})
		r.restart()
		r.add("b")
		if page := r.log.page(kctlmsg.EventQuery{}); !slices.Contains(reasonsOf(page), kctlmsg.EventGapUnreadable) {
			r.Fatal(page)
		}
		r.disk.SetHook(nil)
		time.Sleep(time.Minute)
		r.expect("a b")
	})
}

func TestAppendDoesNotWaitForTheDisk(t *testing.T) {
	withLog(t, func(r *logFixture) {
		end := make(chan struct{})
		r.disk.SetHook(vfs.StallUntil(end))
		r.add("a", "b")
		r.expect("")
		close(end)
		r.expect("a b")
	})
}

func TestWrongClockDoesNotExpireEvents(t *testing.T) {
	withLog(t, func(r *logFixture) {
		r.add("old")
		time.Sleep(20 * day)
		r.add("young")
		for _, r.shift = range []time.Duration{3650 * day, -3650 * day, 0} {
			r.restart()
			time.Sleep(day)
			r.expect("old young")
		}
		time.Sleep(11 * day)
		r.expect("young")
		for age, gaps := range map[time.Duration]int{30 * day: 0, 40 * day: 1} {
			if page := r.log.page(kctlmsg.EventQuery{Since: time.Now().Add(-age)}); len(page.Gaps) != gaps {
				r.Errorf("the last %v have the gaps %v", age, page.Gaps)
			}
		}
	})
}

func TestEventFloodEvictsOnlyEventsOfSameSource(t *testing.T) {
	change := func(user, name, subject string) kctlmsg.Event {
		return kctlmsg.Event{Kind: kctlmsg.EventKindUserChange, User: user, Name: name, Subject: subject}
	}
	finding := func(name, subject string) kctlmsg.Event {
		return kctlmsg.Event{Kind: kctlmsg.EventKindFindingBegan, Name: name, Subject: subject}
	}
	for name, flood := range map[string]func(n string) kctlmsg.Event{
		"one user":      func(n string) kctlmsg.Event { return change("bob", "topic-deleted", n) },
		"the same user": func(n string) kctlmsg.Event { return change("ann", "topic-created", n) },
		"many users":    func(n string) kctlmsg.Event { return change(n, "topic-created", n) },
		"flapping":      func(string) kctlmsg.Event { return finding("group-stuck", "h") },
		"many findings": func(n string) kctlmsg.Event { return finding("under-replicated", n) },
	} {
		t.Run(name, func(t *testing.T) {
			withLog(t, func(r *logFixture) {
				for _, e := range []kctlmsg.Event{change("ann", "topic-deleted", "t"), finding("group-stuck", "g")} {
					e.Text = "rare"
					r.log.Append(e)
				}
				const n = 2500
				for i := range n {
					e := flood(fmt.Sprint(i))
					e.Text = fmt.Sprint("number ", i+1, strings.Repeat(".", 2*maxText))
					r.log.Append(e)
				}
				r.restart()
				b, gaps := r.file(), reasonsOf(r.log.page(kctlmsg.EventQuery{}))
				rare, newest := bytes.Count(b, []byte(`"rare"`)), bytes.Contains(b, fmt.Append(nil, "number ", n))
				if len(b) > maxBytes+200 || len(b) < maxBytes/2 || rare != 2 || !newest ||
					!slices.Contains(gaps, kctlmsg.EventGapSizeLimit) {
					r.Errorf("%d bytes, %d rare events, the newest: %t, gaps %v", len(b), rare, newest, gaps)
				}
			})
		})
	}
}

// Whatever precedes a line in the file, that line is read.
func FuzzDecode(f *testing.F) {
	now := time.Unix(1e9, 0).UTC()
	last := appendLine(nil, line{Event: kctlmsg.Event{ID: "last", Time: now}})
	f.Add(appendLine(last, line{State: &state{Begins: now}}), []byte(`{"event":{"id":"x"}}`))
	f.Add([]byte("\x00\x00\n \n"), []byte("null"))
	f.Fuzz(func(t *testing.T, raw, body []byte) {
		b := fmt.Appendf(nil, "%s\n%s %s\n%s", raw, checksum(body), body, last)
		s, entries, _ := decode(b, now)
		if len(entries) == 0 || entries[len(entries)-1].Event.ID != "last" || sizeOf(entries) > len(b) {
			t.Fatal(entries)
		}
		c := contents{state: s, entries: entries}
		c.expire(now.Add(-day), now)
		c.evict(len(b) / 2)
		if c.bytes > len(b)/2 || c.bytes != sizeOf(c.entries) {
			t.Fatal(c)
		}
	})
}
