package audit

import (
	"hash/maphash"
	"time"
)

// A consumer that assigns its partitions manually sends the same offset commit as a tool that
// resets a group, but sends it repeatedly. LogUnlessRecent would also suppress an operator's second
// reset, so these events are sampled instead: each connection has a small budget of lines for each
// group. A second budget, for all connections of a user from one address, limits applications that
// reconnect for each commit.
const (
	connectionBurst, connectionInterval = 3, recurringInterval
	userBurst, userInterval             = 20, time.Minute

	maxSeries = 100_000
)

var seriesSeed = maphash.MakeSeed()

// ShouldSample reports whether to log an event that may be routine for an application. Each outcome
// has its own budgets, so that failed attempts do not hide the one that succeeds.
func (l *Logger) ShouldSample(e Event) bool {
	key := Event{Principal: e.Principal, Host: e.Host, Resource: e.Resource, Outcome: e.Outcome}
	user := maphash.Comparable(seriesSeed, key)
	key.Call.Conn, key.Request = e.Call.Conn, e.Request
	connection, now := maphash.Comparable(seriesSeed, key), l.now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.series[connection].Sub(now) > (connectionBurst-1)*connectionInterval ||
		l.series[user].Sub(now) > (userBurst-1)*userInterval {
		return false
	}
	if l.series == nil || len(l.series) >= maxSeries {
		l.series = budgetRefillTimes[uint64]{}
	}
	l.series.postpone(connection, connectionInterval, now)
	l.series.postpone(user, userInterval, now)
	return true
}
