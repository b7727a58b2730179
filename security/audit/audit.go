// Package audit records logins, refusals and changes as JSON lines. Recording never waits for the disk. Events beyond
// the rate limits are counted, and the count is recorded in their place.
package audit

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// Kind is the kind of an event.
type Kind string

// The kinds of events.
const (
	Login  Kind = "login"  // an authentication, successful or not
	Access Kind = "access" // a refused request that would have changed no metadata
	Change Kind = "change" // an administrative request, allowed or refused
)

// Event is one line of the log. No field may hold a secret.
type Event struct {
	Kind         Kind   `json:"event"`
	Allowed      bool   `json:"allowed"`
	Principal    string `json:"principal,omitempty"` // for a failed login, the claimed one
	Host         string `json:"host,omitempty"`
	Listener     string `json:"listener,omitempty"`
	Mechanism    string `json:"mechanism,omitempty"`
	ClientID     string `json:"client_id,omitempty"`
	Request      string `json:"request,omitempty"`
	Operation    string `json:"operation,omitempty"`
	ResourceType string `json:"resource_type,omitempty"`
	Resource     string `json:"resource,omitempty"`
	Rule         string `json:"rule,omitempty"`
	Detail       string `json:"detail,omitempty"` // the content of a change, or why a login failed
}

// Limits per second. Each class has its own, so a flood of refusals cannot displace a change or a login.
const (
	maxChanges = 20_000 // allowed changes: one request can hold thousands
	maxOthers  = 2_000
	maxRepeats = 10 // identical events other than allowed changes, such as those of a client in a retry loop
)

// Refusals need no login, so their volume is limited too. Otherwise anybody could rotate the history away in seconds.
const (
	refusalBytesPerSecond = 16 << 10
	refusalBurst          = 256 * time.Second // 4 MiB
)

// maxField is the length at which a text that a client chose is truncated.
const maxField = 1024

// class is a set of events that share a rate limit.
type class struct {
	kind    Kind
	allowed bool
}

type line struct {
	Time string `json:"time"`
	Event
	Dropped int `json:"dropped,omitempty"` // the line stands for this many events of its class
}

// Logger writes the audit log. A nil Logger records nothing.
type Logger struct {
	out  io.Writer
	log  *slog.Logger
	now  func() time.Time
	wake chan struct{}
	lost atomic.Uint64

	failing bool // the last write failed; only Run uses it

	// Run resets the counts every second. While it waits for the disk they stay, which bounds the queue.
	mu      sync.Mutex
	queue   []line
	counts  map[class]int
	repeats map[Event]int
	dropped map[class]int
	repaid  map[Kind]time.Time // when the refusals so far are within refusalBytesPerSecond; never reset
}

// New returns a logger that writes to out while Run runs. It reports failed writes to log.
func New(out io.Writer, log *slog.Logger, now func() time.Time) *Logger {
	return &Logger{
		out: out, log: log, now: now, wake: make(chan struct{}, 1),
		counts: map[class]int{}, repeats: map[Event]int{}, dropped: map[class]int{}, repaid: map[Kind]time.Time{},
	}
}

// Log records an event.
func (l *Logger) Log(e Event) {
	if l == nil {
		return
	}
	for _, s := range [...]*string{&e.Principal, &e.Mechanism, &e.ClientID, &e.Request, &e.Resource, &e.Rule, &e.Detail} {
		if len(*s) > maxField {
			*s = (*s)[:maxField] + "..."
		}
	}
	c := class{e.Kind, e.Allowed}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.admit(c, e) {
		l.counts[c]++
		l.enqueue(e, 0)
	} else {
		l.lost.Add(1)
		if l.dropped[c]++; l.dropped[c] > 1 {
			return
		}
	}
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *Logger) admit(c class, e Event) bool {
	if c == (class{Change, true}) {
		return l.counts[c] < maxChanges
	}
	if l.counts[c] >= maxOthers {
		return false
	}
	if l.repeats[e] >= maxRepeats || !e.Allowed && !l.chargeRefusal(e) {
		return false
	}
	l.repeats[e]++
	return true
}

func (l *Logger) chargeRefusal(e Event) bool {
	now := l.now()
	debt := max(l.repaid[e.Kind].Sub(now), 0)
	if debt > refusalBurst {
		return false
	}
	text, _ := json.Marshal(e) // cannot fail; escapes make a text up to six times as long
	l.repaid[e.Kind] = now.Add(debt + time.Duration(len(text))*time.Second/refusalBytesPerSecond)
	return true
}

func (l *Logger) enqueue(e Event, dropped int) {
	l.queue = append(l.queue, line{Time: l.now().UTC().Format("2006-01-02T15:04:05.000Z"), Event: e, Dropped: dropped})
}

// Lost returns the number of events that exceeded a rate limit or could not be written.
func (l *Logger) Lost() uint64 {
	if l == nil {
		return 0
	}
	return l.lost.Load()
}

// Run writes events until ctx ends, and then those that are still queued.
func (l *Logger) Run(ctx context.Context) {
	var second <-chan time.Time // nil while nothing has been counted, so that an idle broker does not wake
	for done := false; !done; l.write() {
		select {
		case <-l.wake:
			if second == nil {
				second = time.After(time.Second)
			}
		case <-second:
			second = nil
			l.resetLimits()
		case <-ctx.Done():
			done = true
			l.resetLimits()
		}
	}
}

func (l *Logger) resetLimits() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c, n := range l.dropped {
		l.enqueue(Event{Kind: c.kind, Allowed: c.allowed}, n)
	}
	clear(l.counts)
	clear(l.repeats)
	clear(l.dropped)
}

func (l *Logger) write() {
	l.mu.Lock()
	lines := l.queue
	l.queue = nil
	l.mu.Unlock()
	enc := json.NewEncoder(l.out)
	for i := range lines {
		err := enc.Encode(&lines[i])
		if err != nil && !l.failing {
			l.log.Error("cannot write the audit log; events are lost", "err", err)
		}
		if l.failing = err != nil; l.failing {
			l.lost.Add(uint64(len(lines) - i))
			return
		}
	}
}
