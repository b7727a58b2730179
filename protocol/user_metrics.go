package protocol

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
)

// Each connection counts its own record bytes, so a request costs one atomic addition to memory
// that no other connection shares. The counts are moved to the table of users at each scrape, and
// when the connection closes. A connection therefore holds no reference to a series: an idle
// connection occupies none, and a user who was counted under otherUsers gets a series as soon as
// there is room.

const (
	// maxUsers is the number of users who have their own series.
	maxUsers = 1000
	// idleUserTimeout is how long a user must be without traffic before a full table evicts the
	// series. It is long enough for every scraper to have seen the final values.
	idleUserTimeout = 10 * time.Minute
	// userSweepInterval is the minimum time between two searches for idle users.
	userSweepInterval = time.Minute
	// maxUserLabelBytes is the length of the longest principal that is used unchanged as a label.
	maxUserLabelBytes = 256
	// otherUsers is the label of the users who do not fit. A principal begins with "User:".
	otherUsers = "(other users)"
)

var (
	userBytesInDesc = prometheus.NewDesc("karst_user_bytes_in_total",
		"Bytes of record batches produced by each user. In a secured cluster, only authenticated scrapers see it.",
		[]string{"user"}, nil)
	userBytesOutDesc = prometheus.NewDesc("karst_user_bytes_out_total",
		"Bytes of record batches consumed by each user. In a secured cluster, only authenticated scrapers see it.",
		[]string{"user"}, nil)
)

// CountProduced adds the size of appended record batches to the total of the call's user.
func (c *Call) CountProduced(bytes int) { c.conn.usage.produced.Add(int64(bytes)) }

// CountConsumed adds the size of fetched record batches to the total of the call's user.
func (c *Call) CountConsumed(bytes int) { c.conn.usage.consumed.Add(int64(bytes)) }

// flushUserBytes moves the connection's byte counts to the table of users. The principal cannot
// change once a connection has produced or consumed.
func (c *conn) flushUserBytes() {
	if produced, consumed := c.usage.produced.Swap(0), c.usage.consumed.Swap(0); produced+consumed > 0 {
		c.srv.users.add(c.identity.Load().Principal, produced, consumed, c.srv.now())
	}
}

// userTable holds the byte totals of at most maxUsers users, and the sum of all others.
type userTable struct {
	mu        sync.Mutex
	byLabel   map[string]userTotals // without otherUsers
	others    userTotals
	nextSweep time.Duration
}

type userTotals struct {
	produced, consumed int64
	updated            time.Duration // in the time of Server.now; 0: never
}

func (u userTotals) plus(produced, consumed int64, now time.Duration) userTotals {
	return userTotals{u.produced + produced, u.consumed + consumed, now}
}

func (t *userTable) add(principal string, produced, consumed int64, now time.Duration) {
	label := userLabel(principal)
	t.mu.Lock()
	defer t.mu.Unlock()
	if totals, known := t.byLabel[label]; known || t.makeRoomLocked(now) {
		t.byLabel[label] = totals.plus(produced, consumed, now)
	} else {
		t.others = t.others.plus(produced, consumed, now)
	}
}

// makeRoomLocked reports whether another user fits. Idle users are evicted only from a full table,
// because rate() misses the bytes with which a series reappears.
func (t *userTable) makeRoomLocked(now time.Duration) bool {
	if len(t.byLabel) >= maxUsers && now >= t.nextSweep {
		t.nextSweep = now + userSweepInterval
		maps.DeleteFunc(t.byLabel, func(_ string, u userTotals) bool { return now-u.updated >= idleUserTimeout })
	}
	return len(t.byLabel) < maxUsers
}

// series returns a copy of the totals, by label.
func (t *userTable) series() map[string]userTotals {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := maps.Clone(t.byLabel)
	if t.others.updated != 0 {
		all[otherUsers] = t.others
	}
	return all
}

// userLabel returns a label value for a principal. If the principal is too long or is not valid
// UTF-8, the label is its quoted beginning, followed by a hash that keeps such users distinct.
func userLabel(principal string) string {
	if len(principal) <= maxUserLabelBytes && utf8.ValidString(principal) {
		return principal
	}
	sum := sha256.Sum256([]byte(principal))
	return fmt.Sprintf("%.64q %x", principal, sum[:8])
}

// UserMetrics returns the byte counters of the users. The server does not register them, because
// not every scraper may see user names.
func (s *Server) UserMetrics() prometheus.Collector { return userCollector{s} }

type userCollector struct{ *Server }

// Describe implements prometheus.Collector.
func (userCollector) Describe(out chan<- *prometheus.Desc) {
	out <- userBytesInDesc
	out <- userBytesOutDesc
}

// Collect implements prometheus.Collector.
func (s userCollector) Collect(out chan<- prometheus.Metric) {
	for _, c := range s.connections() {
		c.flushUserBytes()
	}
	for label, u := range s.users.series() {
		out <- prometheus.MustNewConstMetric(userBytesInDesc, prometheus.CounterValue, float64(u.produced), label)
		out <- prometheus.MustNewConstMetric(userBytesOutDesc, prometheus.CounterValue, float64(u.consumed), label)
	}
}
