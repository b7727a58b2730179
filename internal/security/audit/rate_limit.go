package audit

import (
	"maps"
	"net/netip"
	"time"
)

// The log rotates by size, so anyone who can write to it quickly can erase its history. Therefore
// each principal has a budget of bytes for each class of events. A budget is a token bucket: a
// burst that refills at a steady rate. Even if it spends all its budgets, one principal needs hours
// to fill the files, and suppresses no line of another principal. Anybody can cause denials, so all
// denials of one kind also share a budget.

// budgetSize is the size of a budget: its burst and its rate.
type budgetSize struct{ burst, perSecond int }

var (
	changeBudget         = budgetSize{16 << 20, 2 << 10} // one request may create tens of thousands of ACLs
	authenticationBudget = budgetSize{4 << 20, 4 << 10}  // enough for many clients with one user to restart
	otherBudget          = budgetSize{1 << 20, 1 << 10}
	denialBudget         = budgetSize{4 << 20, 16 << 10} // shared by all principals
)

// eventClass is a set of events that has its own limits.
type eventClass struct {
	kind         Kind
	allowed      bool
	validateOnly bool // of a request that is only validated
}

var changes = eventClass{kind: KindChange, allowed: true}

// account identifies whom an event is charged to. Without principal and host it stands for the
// whole class.
type account struct {
	eventClass
	principal, host string
}

// account returns the account that an event is charged to. A failed authentication is charged to
// the client's address, because its user name is unverified.
func (e Event) account() account {
	a := account{eventClass: eventClass{e.Kind, e.Allowed, e.ValidateOnly}}
	if e.Kind != KindAuthentication || e.Allowed {
		a.principal = e.Principal
	} else if addr, err := netip.ParseAddr(e.Host); err == nil && addr.Is6() {
		a.host = netip.PrefixFrom(addr, 64).Masked().String() // one machine has a whole /64
	} else {
		a.host = e.Host
	}
	return a
}

func (c eventClass) budget() budgetSize {
	switch c {
	case changes:
		return changeBudget
	case eventClass{kind: KindAuthentication, allowed: true}:
		return authenticationBudget
	}
	return otherBudget
}

// budgetRefillTimes holds the time at which each budget will be full again.
type budgetRefillTimes[K comparable] map[K]time.Time

func (d budgetRefillTimes[K]) isExhausted(k K, a budgetSize, now time.Time) bool {
	return d[k].Sub(now) > a.timeFor(a.burst)
}

func (d budgetRefillTimes[K]) charge(k K, a budgetSize, bytes int, now time.Time) {
	d.postpone(k, a.timeFor(bytes), now)
}

func (d budgetRefillTimes[K]) postpone(k K, by time.Duration, now time.Time) {
	d[k] = now.Add(max(d[k].Sub(now), 0) + by)
}

func (d budgetRefillTimes[K]) forgetRefilled(now time.Time) {
	maps.DeleteFunc(d, func(_ K, repaid time.Time) bool { return !repaid.After(now) })
}

func (a budgetSize) timeFor(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / time.Duration(a.perSecond)
}
