// Package errorstats counts the errors that a broker returns to its clients on any port, and each
// producer's writes to each topic.
//
// Health checks for known causes miss the causes that nobody has anticipated, although the broker
// itself sends the resulting errors. So health checks also start from these errors. ClassOf
// attributes an error to the cluster, the client or the normal course of the protocol. Counters
// groups repeated errors into streaks, and reports the streaks that persist. It also keeps the
// recent authorization failures and the statistics of each producer.
//
// Clients choose the names that are counted. So each principal, or each address of an
// unauthenticated client, has a bounded number of entries. Errors beyond that bound are still
// counted, but not by name.
package errorstats

import (
	"cmp"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/util/uuid"
)

// ConnectRequestName is the request name of errors that occur before authentication.
const ConnectRequestName = "Connect"

const produce = "Produce"

const (
	maxStreaksPerOwner, maxStreaks = 64, 2048
	maxName, maxReason             = 256, 400 // bytes; see kctlmsg.MaxErrorNameBytes
	sweepInterval                  = 5 * time.Second
)

// Caller identifies a client, as far as the broker knows it.
type Caller struct {
	Principal string // "" if unauthenticated; after a failed attempt, the claimed user if it exists
	Host      netip.Addr
	ClientID  string
}

// ClientError is one error that the broker returned to a client.
type ClientError struct {
	Caller
	// Request and Error name the API and the error. Neither may be a text that the client chose.
	Request, Error string
	Class          Class
	Reason         string // the broker's explanation, without secrets or records
	Handshake      bool   // a TLS handshake has failed
	BatchTooLarge  bool   // the cause is an oversized batch, whichever error the client received

	Topic, Group, TxnID string
	Name                string // of anything else, such as a subject of the registry
	Partition           int32
	MissingPermission   Permission // zero unless the request failed authorization
	// WritesTo is the id of Topic if the topic exists and a write to it was rejected.
	WritesTo uuid.UUID
	Waited   time.Duration // for the response
}

// IsFencing reports whether a transactional producer has been fenced. That happens once in every
// deployment. But two instances with the same transactional id fence each other repeatedly, and
// find out at any of their requests, so these errors are counted by the transactional id alone.
func (r *ClientError) IsFencing() bool {
	return r.TxnID != "" && (r.Error == "PRODUCER_FENCED" || r.Error == "INVALID_PRODUCER_EPOCH")
}

// streakKey is what the errors of one streak have in common. After authentication it excludes
// client ids, addresses and transactional ids, which many applications change with each attempt.
type streakKey struct {
	request, error string
	class          Class
	who            Caller
	topic, group   string
	handshake      bool
	fencedID       string // see IsFencing
}

// owner identifies who is charged for an entry: a principal, or else an address.
type owner struct {
	principal string
	host      netip.Addr
}

func (c Caller) owner() owner {
	if c.Principal != "" {
		return owner{principal: c.Principal}
	}
	return owner{host: c.Host}
}

// ownerCounts counts the entries of each owner.
type ownerCounts map[owner]int

func (s ownerCounts) release(o owner) {
	if s[o]--; s[o] <= 0 {
		delete(s, o)
	}
}

// Counters holds one broker's error and write statistics. A nil *Counters counts nothing. It runs
// no goroutine.
type Counters struct {
	// HasUser reports whether a principal is a user with a password. Set it before the first use.
	HasUser func(principal string) bool

	now       func() time.Time
	log       *slog.Logger
	total     *prometheus.CounterVec
	producers producerTable
	denials   denials

	mu sync.Mutex
	// named has the streaks with names in their keys, and unnamed the others. The latter need no
	// bound, because the broker has only so many requests and errors.
	named, unnamed map[streakKey]*streak
	ownerCounts    ownerCounts
	swept          time.Time
}

// NewCounters returns empty Counters, and registers their metric.
func NewCounters(now func() time.Time, log *slog.Logger, registry prometheus.Registerer) *Counters {
	l := &Counters{now: now, log: log, named: map[streakKey]*streak{}, unnamed: map[streakKey]*streak{}, ownerCounts: ownerCounts{}}
	l.producers.all, l.producers.ownerCounts = map[producerKey]*producerEntry{}, ownerCounts{}
	l.denials.byUser = map[string][]*ACLDenial{}
	l.total = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "karst_refusals_total",
		Help: "Errors returned to clients on any port, by request, error and class: step (a normal part of the " +
			"protocol), client (a client error or a configured limit) or cluster (a cluster failure).",
	}, []string{"request", "error", "class"})
	registry.MustRegister(l.total)
	return l
}

// AddRejectedConn counts a rejected connection or a failed authentication. A failed authentication
// keeps its user name only if that user exists: an unauthenticated client can invent any number of
// names, and a name may be a misplaced password.
func (l *Counters) AddRejectedConn(who Caller, name, reason string) {
	if l != nil && name == NameAuthFailed && who.Principal != "" && (l.HasUser == nil || !l.HasUser(who.Principal)) {
		who.Principal = ""
	}
	l.Add(ClientError{Caller: who, Request: ConnectRequestName, Error: name, Class: ClassOf(ConnectRequestName, name), Reason: reason})
}

// AddFailedHandshake counts a TLS handshake that either side has rejected.
func (l *Counters) AddFailedHandshake(who Caller, reason string) {
	l.Add(ClientError{
		Caller: who, Request: ConnectRequestName, Error: NameAuthFailed, Class: ClassClientFault,
		Reason: reason, Handshake: true,
	})
}

// Add counts an error.
func (l *Counters) Add(r ClientError) {
	if l == nil {
		return
	}
	l.total.WithLabelValues(r.Request, r.Error, r.Class.String()).Inc()
	if r.Class == ClassExpected || r.Class == ClassDeniedListing {
		return
	}
	now, sender := l.now(), r.Caller
	r.Caller, r.Reason = r.Caller.sanitized(), printable(r.Reason, maxReason)
	for _, name := range []*string{&r.Topic, &r.Group, &r.TxnID, &r.Name, &r.MissingPermission.Resource} {
		*name = strings.Clone(truncate(*name, maxName))
	}
	l.mu.Lock()
	s, began := l.addLocked(now, &r)
	counts := r.Class != ClassExpectedOnce || s != nil && s.persistent
	l.mu.Unlock()
	if !r.WritesTo.IsZero() && counts {
		l.producers.addError(now, sender, &r, s)
	}
	if began {
		l.log.Warn("client requests have been rejected with the same error for a minute",
			"request", r.Request, "error", r.Error, "reason", r.Reason,
			"topic", r.Topic, "group", r.Group, "client", r.ClientID, "principal", r.Principal, "host", r.Host)
	}
}

// addLocked returns the streak for the error's names, if there is one, and whether a streak has
// just become persistent.
func (l *Counters) addLocked(now time.Time, r *ClientError) (own *streak, began bool) {
	if now.Sub(l.swept).Abs() >= sweepInterval {
		l.sweepLocked(now)
	}
	add := func(s *streak) *streak {
		if s.Count > 0 && s.endedBy(now) {
			*s = streak{owner: s.owner}
		}
		before := s.persistent
		if s.Count == 0 || s.isContinuedBy(r) {
			s.add(now, r)
			began = began || s.persistent && !before
		}
		return s
	}
	key := streakKey{request: r.Request, error: r.Error, class: r.Class, handshake: r.Handshake}
	own = l.namedLocked(key, r)
	continues := own != nil && add(own).Count > 1
	// Some errors are normal for many names at a time: every failover causes ClassExpectedOnce
	// errors, and every topic is unknown before it is created.
	if continues || r.Class == ClassExpectedOnce || r.Error == unknownTopic {
		return own, began
	}
	if l.unnamed[key] == nil {
		l.unnamed[key] = &streak{}
	}
	add(l.unnamed[key]).Various = true
	return own, began
}

// namedLocked finds or creates the streak for an error's names. It returns nil if there is no room.
func (l *Counters) namedLocked(key streakKey, r *ClientError) *streak {
	key.who.Principal, key.topic, key.group = r.Principal, r.Topic, r.Group
	o := r.owner()
	switch {
	case r.IsFencing():
		key = streakKey{fencedID: r.TxnID}
	case r.Request == ConnectRequestName && r.Principal == "": // only the caller distinguishes these, and anybody can cause them
		key.who, o = r.Caller, owner{}
	}
	if l.named[key] == nil && l.ownerCounts[o] < maxStreaksPerOwner && len(l.named) < maxStreaks {
		l.named[key] = &streak{owner: o}
		l.ownerCounts[o]++
	}
	return l.named[key]
}

func (l *Counters) sweepLocked(now time.Time) {
	l.swept = now
	maps.DeleteFunc(l.unnamed, func(_ streakKey, s *streak) bool { return s.endedBy(now) })
	for key, s := range l.named {
		if s.endedBy(now) {
			delete(l.named, key)
			l.ownerCounts.release(s.owner)
		}
	}
}

// PersistentStreaks lists the streaks of errors that have continued long enough to be reported: the
// cluster's faults first, and then the oldest first.
func (l *Counters) PersistentStreaks() []Streak {
	return l.list(func(s *streak, _ time.Duration) bool { return s.persistent })
}

// PendingStreaks lists the streaks that may yet become persistent. After a restart or a leader
// change, they show that a problem which other Counters have reported is not over.
func (l *Counters) PendingStreaks() []Streak {
	return l.list(func(s *streak, ago time.Duration) bool {
		return !s.persistent && ago <= max(MinReportedStreakDuration/2, 2*s.gap)
	})
}

func (l *Counters) list(chosen func(s *streak, ago time.Duration) bool) (all []Streak) {
	if l == nil {
		return nil
	}
	now := l.now()
	l.mu.Lock()
	l.sweepLocked(now)
	for _, streaks := range []map[streakKey]*streak{l.named, l.unnamed} {
		for _, s := range streaks {
			if chosen(s, now.Sub(s.last)) {
				all = append(all, s.report(now))
			}
		}
	}
	l.mu.Unlock()
	slices.SortFunc(all, func(a, b Streak) int {
		return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(b.For+b.Ago, a.For+a.Ago))
	})
	return all
}

// sanitized returns a truncated copy that is safe to display.
func (c Caller) sanitized() Caller {
	return Caller{printable(c.Principal, maxName), c.Host, printable(c.ClientID, maxName)}
}

func truncate(s string, n int) string { return s[:min(len(s), n)] }

// printable returns the first n bytes of a text, with control and other unprintable characters
// replaced.
func printable(s string, n int) string {
	return strings.Clone(strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, truncate(s, n)))
}
