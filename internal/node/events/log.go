// Package events keeps the cluster's event history: the start and end of each finding, the changes
// that users have requested, and the startups and shutdowns of brokers.
//
// Each broker has a Log of the events that it has seen itself, and a Reader merges the logs of all
// brokers. The history is not stored in a topic, because it is needed most when the cluster has no
// quorum.
package events

import (
	"crypto/rand"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	maxAge   = 30 * 24 * time.Hour
	maxBytes = 4 << 20
	maxPage  = 500 // events

	maxText, maxName = 2000, 300 // bytes
)

// Options configures a Log.
type Options struct {
	FS       vfs.FS
	Dir      string // the data directory
	Broker   int32
	Wall     func() time.Time
	Cutoff   func(term time.Duration) time.Time // the time that was term ago, excluding downtime
	Failures *taskhealth.Tracker
	// NoFindings indicates that the broker runs no periodic health checks, even as the controller.
	NoFindings bool
}

// Log is one broker's part of the event history. All of it is in memory, and Run keeps the file up
// to date, so neither appends nor queries wait for the disk.
type Log struct {
	o    Options
	wake chan struct{}
	file file // used only by Run

	mu struct {
		sync.Mutex
		contents
		loaded  bool // the file has been read, and may now be written
		saved   int  // how many of the entries have been handed to the file
		rewrite bool // the file is not a prefix of the entries
	}
}

// Open reads the history of a data directory. It cannot fail: Run reports an unreadable file, and
// tries again.
func Open(o Options) *Log {
	l := &Log{o: o, wake: make(chan struct{}, 1)}
	_ = l.load()
	return l
}

// Append adds an event. It sets the Broker, fills in an empty ID and Time, and truncates long
// texts.
func (l *Log) Append(e kctlmsg.Event) {
	if e.ID == "" {
		e.ID = strings.ToLower(rand.Text()[:16])
	}
	if e.Time.IsZero() {
		e.Time = l.o.Wall()
	}
	e.Broker, e.Time, e.Since = l.o.Broker, normalizeTime(e.Time), normalizeTime(e.Since)
	for _, s := range []*string{&e.User, &e.ClientID} {
		*s = truncate(*s, maxName)
	}
	if truncate(e.Topic, maxText) != e.Topic || truncate(e.Group, maxText) != e.Group {
		e.Names = []kctlmsg.EventResource{{Type: int8(acl.Group)}} // ACLs cannot be matched with an altered name
	}
	for _, s := range []*string{&e.Subject, &e.Text, &e.Fix, &e.Topic, &e.Group, &e.Mirror} {
		*s = truncate(*s, maxText)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	en := &entry{Event: e}
	en.size = len(appendLine(nil, line{entry: *en}))
	l.add(en)
	timeutil.Wake(l.wake)
}

// IsMissingIncarnation reports whether the log has startup or shutdown events of the broker, but
// none of the incarnation id. The IDs of such events begin with their incarnation.
func (l *Log) IsMissingIncarnation(id string) (missing bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.mu.entries {
		if strings.HasPrefix(e.Event.ID, id) {
			return false
		}
		missing = missing || e.Event.Kind == kctlmsg.EventKindBroker
	}
	return missing
}

// Recent returns this broker's events with a name since a time, in the order in which they were added.
func (l *Log) Recent(name string, since time.Time) (found []kctlmsg.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.mu.entries {
		if e.Event.Name == name && e.Event.Time.After(since) {
			found = append(found, e.Event)
		}
	}
	return found
}

// add appends entries, and evicts old ones if the log is too large. The caller holds the lock.
func (l *Log) add(entries ...*entry) {
	l.mu.entries = append(l.mu.entries, entries...)
	if l.mu.bytes += sizeOf(entries); l.mu.bytes > maxBytes {
		l.mu.evict(maxBytes * 3 / 4) // with room to spare, so that the file is seldom rewritten
		l.mu.rewrite = true
	}
}

// normalizeTime gives a time the zone and precision that it has after being stored or sent to
// another broker.
func normalizeTime(t time.Time) time.Time { return t.UTC().Truncate(time.Microsecond) }

// truncate shortens s to limit bytes. It always returns a copy, because s may point into the buffer
// of a request.
func truncate(s string, limit int) string {
	if len(s) > limit {
		return strings.ToValidUTF8(s[:limit], "") + "…"
	}
	return strings.Clone(strings.ToValidUTF8(s, "\uFFFD"))
}

// page returns this broker's page of results for a query.
func (l *Log) page(q kctlmsg.EventQuery) (page kctlmsg.EventPage) {
	l.mu.Lock()
	entries, state, loaded := slices.Clone(l.mu.entries), l.mu.state, l.mu.loaded
	l.mu.Unlock()
	page.Gaps = state.gaps(l.o.Broker, q.Since)
	if l.o.NoFindings {
		page.Gaps = append(page.Gaps, kctlmsg.EventGap{Broker: l.o.Broker, Reason: kctlmsg.EventGapNoHealthChecks})
	}
	if !loaded {
		page.Gaps = append(page.Gaps, kctlmsg.EventGap{Broker: l.o.Broker, Reason: kctlmsg.EventGapUnreadable})
	}
	entries = slices.DeleteFunc(entries, func(e *entry) bool {
		return e.Event.Time.Before(q.Since) || q.Before != nil && e.Event.Cursor().Compare(*q.Before) >= 0
	})
	slices.SortFunc(entries, func(a, b *entry) int { return b.Event.Cursor().Compare(a.Event.Cursor()) })
	if len(entries) > maxPage {
		entries, page.Next = entries[:maxPage], new(entries[maxPage-1].Event.Cursor())
	}
	for _, e := range entries {
		page.Events = append(page.Events, e.Event)
	}
	return page
}

// FromFinding returns the event that records the start or the end of a finding.
func FromFinding(kind kctlmsg.EventKind, id string, at time.Time, f health.Finding) kctlmsg.Event {
	return f.ToEvent(kctlmsg.Event{ID: id, Kind: kind, Time: at})
}
