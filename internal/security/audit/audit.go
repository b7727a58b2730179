// Package audit writes the audit log: authentications, denied requests and administrative changes,
// as JSON lines. A Logger queues events, so recording never waits for the disk, and File rotates
// the log by size. Rate limits and byte budgets keep one client from flooding the log. Events
// beyond them are counted, and the count is recorded in their place.
package audit

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// Kind is the kind of an event.
type Kind string

// The kinds of events.
const (
	KindAuthentication Kind = "login"  // an authentication, successful or not
	KindAccess         Kind = "access" // a denied request other than a change, a dry run, or a read over HTTP
	KindChange         Kind = "change" // an administrative request, allowed or denied
)

// Outcome is the result of a change.
type Outcome string

// The outcomes.
const (
	OutcomeDone    Outcome = "done"
	OutcomeStarted Outcome = "started" // the operation continues after the response
	OutcomePartial Outcome = "partial"
	OutcomeFailed  Outcome = "failed"
	OutcomeUnknown Outcome = "unknown" // it may still take effect, as after a timeout
	OutcomeDenied  Outcome = "refused" // it was not allowed
)

// Event is one line of the log. No field may hold a secret.
type Event struct {
	Kind         Kind   `json:"event"`
	Allowed      bool   `json:"allowed"`
	Principal    string `json:"principal,omitempty"` // after a failed authentication, the name that the client gave
	Host         string `json:"host,omitempty"`
	Listener     string `json:"listener,omitempty"`
	Mechanism    string `json:"mechanism,omitempty"`
	ClientID     string `json:"client_id,omitempty"`
	Request      string `json:"request,omitempty"`
	Operation    string `json:"operation,omitempty"`
	ResourceType string `json:"resource_type,omitempty"`
	Resource     string `json:"resource,omitempty"`
	Rule         string `json:"rule,omitempty"`
	Detail       string `json:"detail,omitempty"` // the content of a change, or why authentication failed

	// Only a change has these.
	Outcome Outcome `json:"outcome,omitempty"`
	Error   string  `json:"error,omitempty"`

	// Call identifies the request that caused the event, if it is set. Identical events of one
	// request are written as one line.
	Call CallID `json:"-"`
	// ValidateOnly marks a validate-only request. Such a request changes nothing, and gets only one
	// line in the log.
	ValidateOnly bool `json:"-"`
}

// CallID identifies a request within this process.
type CallID struct {
	Conn     uint64
	Received int64
}

// Limits of events per second. They bound the queue; rate_limit.go bounds the bytes.
const (
	maxChanges = 20_000 // allowed changes of one principal: one request can hold thousands
	maxOthers  = 2_000  // other allowed events of one principal, and denials of all principals
	maxRepeats = 10     // identical events other than allowed changes, as from a client's retry loop
)

const (
	recurringInterval = 10 * time.Minute
	maxRecurring      = 10_000
)

// maxField is the length at which a client-supplied string is truncated.
const maxField = 1024

const timeLayout = "2006-01-02T15:04:05.000Z"

type line struct {
	Time string `json:"time"`
	Event
	Dropped int `json:"dropped,omitempty"` // the line stands for this many events of its class
}

// droppedCounts counts dropped events. For changes it keeps the requests' names, so that nobody can
// hide what kind of change was made by spending the budget first.
type droppedCounts map[string]int

// Logger writes the audit log. A nil Logger records nothing.
type Logger struct {
	Failures *taskhealth.Tracker // may be set before Run

	out  io.Writer
	log  *slog.Logger
	now  func() time.Time
	wake chan struct{}
	lost atomic.Uint64

	// unwritten counts the events that were lost in failed writes, until that count has been
	// written to the log. Only Run uses it.
	unwritten map[eventClass]int

	// Run resets these counts every second. While Run waits for the disk they are not reset, which
	// bounds the queue.
	mu      sync.Mutex
	queue   []line
	counts  map[account]int
	repeats map[Event]int             // keyed by the event without its Call field
	inCall  map[Event]bool            // the events that each request has recorded
	dropped map[account]droppedCounts // by the account that ran out, or else by event class
	own     budgetRefillTimes[account]
	shared  budgetRefillTimes[Kind] // the budgets that all denials share

	recurring map[Event]time.Time       // when LogUnlessRecent last recorded each event
	series    budgetRefillTimes[uint64] // see ShouldSample
}

// New returns a logger that writes to out while Run runs. It reports failed writes to log.
func New(out io.Writer, log *slog.Logger, now func() time.Time) *Logger {
	return &Logger{
		out: out, log: log, now: now, wake: make(chan struct{}, 1),
		counts: map[account]int{}, repeats: map[Event]int{}, inCall: map[Event]bool{}, dropped: map[account]droppedCounts{},
		own: budgetRefillTimes[account]{}, shared: budgetRefillTimes[Kind]{}, unwritten: map[eventClass]int{},
	}
}

// Log records an event.
func (l *Logger) Log(e Event) {
	if l == nil {
		return
	}
	e.truncateFields()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.logLocked(e)
}

// LogUnlessRecent records an event unless it has done so in the last ten minutes. It is for events
// that a client causes with every request, such as an authentication or a read over HTTP. Events
// that differ only in their Request count as one.
func (l *Logger) LogUnlessRecent(e Event) { l.logUnlessWithin(recurringInterval, e) }

// LogAndSuppressRepeats records an event like Log, and suppresses its repetitions in later calls of
// LogUnlessRecent.
func (l *Logger) LogAndSuppressRepeats(e Event) { l.logUnlessWithin(0, e) }

func (l *Logger) logUnlessWithin(interval time.Duration, e Event) {
	if l == nil {
		return
	}
	e.truncateFields()
	key, now := e, l.now()
	key.Request, key.Call = "", CallID{}
	l.mu.Lock()
	defer l.mu.Unlock()
	if last, ok := l.recurring[key]; ok && now.Sub(last).Abs() < interval || !l.logLocked(e) {
		return
	}
	if l.recurring == nil || len(l.recurring) >= maxRecurring {
		l.recurring = map[Event]time.Time{}
	}
	l.recurring[key] = now
}

func (e *Event) truncateFields() {
	for _, s := range [...]*string{
		&e.Principal, &e.Mechanism, &e.ClientID, &e.Request, &e.Resource, &e.Rule, &e.Detail, &e.Error,
	} {
		if len(*s) > maxField {
			*s = (*s)[:maxField] + "..."
		}
	}
}

// logLocked queues an event unless a limit drops it, and reports whether the event has a line in
// the log.
func (l *Logger) logLocked(e Event) bool {
	if e.Kind == KindChange && !e.Allowed {
		e.Outcome = OutcomeDenied
	}
	key := e.callKey()
	if l.inCall[key] {
		return true
	}
	who, ok := l.admit(e)
	if ok {
		if e.Call != (CallID{}) {
			l.inCall[key] = true
		}
		l.enqueue(e, 0)
	}
	if ok || l.drop(who, e) {
		timeutil.Wake(l.wake)
	}
	return ok
}

// callKey is equal for the events of a request that share a line.
func (e Event) callKey() Event {
	if e.ValidateOnly {
		return Event{Call: e.Call, Allowed: e.Allowed, ValidateOnly: true}
	}
	return e
}

// admit counts an event and charges it to its budgets. If the event exceeds a limit, admit returns
// false and the account that has that limit.
func (l *Logger) admit(e Event) (account, bool) {
	now, who := l.now(), e.account()
	everybody := account{eventClass: who.eventClass}
	counted, most := who, maxOthers
	if who.eventClass == changes {
		most = maxChanges
	} else if !e.Allowed {
		counted = everybody
	}
	e.Call = CallID{}
	switch {
	case l.own.isExhausted(who, who.budget(), now):
		return who, false
	case l.counts[counted] >= most:
		return counted, false
	case l.repeats[e] >= maxRepeats, !e.Allowed && l.shared.isExhausted(e.Kind, denialBudget, now):
		return everybody, false
	}
	l.counts[counted]++
	if who.eventClass != changes {
		l.repeats[e]++
	}
	l.own.charge(who, who.budget(), e.size(), now)
	if !e.Allowed {
		l.shared.charge(e.Kind, denialBudget, e.size(), now)
	}
	return who, true
}

// size is the length of an event's line. Escapes make a text up to six times as long.
func (e Event) size() int {
	text, _ := json.Marshal(e) // cannot fail
	return len(`"time":"",`+timeLayout+"\n") + len(text)
}

// drop counts an event that is not recorded, and reports whether it is the account's first.
func (l *Logger) drop(who account, e Event) (first bool) {
	l.lost.Add(1)
	if first = l.dropped[who] == nil; first {
		l.dropped[who] = droppedCounts{}
	}
	if who.eventClass != changes {
		e.Request = ""
	}
	l.dropped[who][e.Request]++
	return first
}

func (l *Logger) enqueue(e Event, dropped int) {
	l.queue = append(l.queue, line{Time: l.now().UTC().Format(timeLayout), Event: e, Dropped: dropped})
}

// DroppedEvents returns the number of events that exceeded a rate limit or could not be written.
func (l *Logger) DroppedEvents() uint64 {
	if l == nil {
		return 0
	}
	return l.lost.Load()
}

// Run writes events until ctx ends, and then those that are still queued.
func (l *Logger) Run(ctx context.Context) {
	var second <-chan time.Time // nil while nothing has been counted, so that an idle broker does not wake
	for done := false; !done; l.write() {
		if second == nil && len(l.unwritten) > 0 { // the retry also shows when the cause is gone
			second = time.After(time.Second)
		}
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
	now := l.now()
	for who, gaps := range l.dropped {
		for request, n := range gaps {
			e := Event{Kind: who.kind, Allowed: who.allowed, Principal: who.principal, Host: who.host, Request: request}
			l.enqueue(e, n)
		}
	}
	l.own.forgetRefilled(now)
	clear(l.inCall)
	clear(l.counts)
	clear(l.repeats)
	clear(l.dropped)
}

func (l *Logger) write() {
	l.mu.Lock()
	lines := l.queue
	l.queue = nil
	l.mu.Unlock()
	enc, failedBefore := json.NewEncoder(l.out), len(l.unwritten) > 0
	err := l.writeLostEventCounts(enc)
	for i := range lines {
		if err == nil {
			err = enc.Encode(&lines[i])
		}
		if err != nil {
			l.lost.Add(1)
			l.unwritten[eventClass{kind: lines[i].Kind, allowed: lines[i].Allowed}] += max(1, lines[i].Dropped)
		}
	}
	if err != nil && !failedBefore {
		l.log.Error("cannot write the audit log; events are being lost", "err", err)
	}
	l.Failures.Report(taskhealth.Task{Kind: taskhealth.KindAuditLog}, err)
}

// writeLostEventCounts writes one line for each class of events, with the number that could not be
// written.
func (l *Logger) writeLostEventCounts(enc *json.Encoder) error {
	for c, n := range l.unwritten {
		gap := line{Time: l.now().UTC().Format(timeLayout), Kind: c.kind, Allowed: c.allowed, Dropped: n}
		if err := enc.Encode(&gap); err != nil {
			return err
		}
		delete(l.unwritten, c)
	}
	return nil
}
