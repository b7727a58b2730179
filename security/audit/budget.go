package audit

import (
	"maps"
	"net/netip"
	"time"
)

// The log rotates by size, so whoever can write to it quickly can erase its history. Therefore each
// principal has a budget of bytes for each class of events. A budget is a token bucket: a burst
// that refills at a steady rate. Even if it spends all its budgets, one principal needs hours to
// fill the files, and suppresses no line of anybody else. Anybody can cause refusals, so all
// refusals of one kind also share a budget.

// allowance is the size of a budget: its burst and its rate.
type allowance struct{ burst, perSecond int }

var (
	changeAllowance  = allowance{16 << 20, 2 << 10} // one request may create tens of thousands of ACLs
	loginAllowance   = allowance{4 << 20, 4 << 10}  // enough for many clients with one user to restart
	otherAllowance   = allowance{1 << 20, 1 << 10}
	refusalAllowance = allowance{4 << 20, 16 << 10} // shared by all principals
)

// class is a set of events that is limited apart from the others.
type class struct {
	kind    Kind
	allowed bool
	trial   bool // of a request that is only validated
}

var changes = class{kind: Change, allowed: true}

// account identifies whom an event is charged to. Without principal and host it stands for the
// whole class.
type account struct {
	class
	principal, host string
}

// account returns whom an event is charged to. A failed login is charged to its address, because
// its user name is unverified.
func (e Event) account() account {
	a := account{class: class{e.Kind, e.Allowed, e.Trial}}
	if e.Kind != Login || e.Allowed {
		a.principal = e.Principal
	} else if addr, err := netip.ParseAddr(e.Host); err == nil && addr.Is6() {
		a.host = netip.PrefixFrom(addr, 64).Masked().String() // one machine has a whole /64
	} else {
		a.host = e.Host
	}
	return a
}

func (c class) allowance() allowance {
	switch c {
	case changes:
		return changeAllowance
	case class{kind: Login, allowed: true}:
		return loginAllowance
	}
	return otherAllowance
}

// debts holds the time at which each budget will be full again.
type debts[K comparable] map[K]time.Time

func (d debts[K]) spent(k K, a allowance, now time.Time) bool {
	return d[k].Sub(now) > a.timeFor(a.burst)
}

func (d debts[K]) charge(k K, a allowance, bytes int, now time.Time) {
	d[k] = now.Add(max(d[k].Sub(now), 0) + a.timeFor(bytes))
}

func (d debts[K]) forgetRepaid(now time.Time) {
	maps.DeleteFunc(d, func(_ K, repaid time.Time) bool { return !repaid.After(now) })
}

func (a allowance) timeFor(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / time.Duration(a.perSecond)
}
