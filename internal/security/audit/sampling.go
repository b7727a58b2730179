package audit

import (
	"hash/maphash"
	"time"
)

// A consumer that assigns its partitions itself sends the same commit as a tool that resets a
// group. But it does so again and again. LogRecurring would also swallow a person's second reset,
// so each connection has a small budget of lines for each group. A second budget, for all
// connections of a user from one address, holds back applications that connect for each commit.
const (
	connectionBurst, connectionInterval = 3, recurringInterval
	userBurst, userInterval             = 20, time.Minute

	maxSeries = 100_000
)

var seriesSeed = maphash.MakeSeed()

// ShouldSample reports whether an event that may be an application's routine is to be logged. Each
// outcome has its own budgets, so that failed attempts do not hide the one that succeeds.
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
