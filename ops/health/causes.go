package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// A broker that is down makes partitions leaderless and replicas late. Those findings keep their
// ids, since scripts select by them. But they are listed below the finding about the broker, and
// Causes does not count them.

const brokerDown, noControllerID = "broker-down", "no-controller"

// lostMajority lists the voters that do not answer, if their absence leaves the cluster without a
// controller. If the voters are not known, all brokers count as voters.
func (c Cluster) lostMajority() (ids []int32) {
	voters := c.Voters()
	for _, m := range c.Members() {
		votes := slices.ContainsFunc(voters, func(v private.Server) bool { return v.Broker == m.ID })
		if !m.Responded && (votes || len(voters) == 0) {
			ids = append(ids, m.ID)
		}
	}
	if c.Controller >= 0 || 2*len(ids) < cmp.Or(len(voters), len(c.Brokers)) {
		return nil
	}
	return ids
}

// outOfSyncReplicas lists the replicas of some partitions of a topic that are not in sync.
func outOfSyncReplicas(t Topic, indexes []int32) (ids []int32) {
	for _, p := range t.Partitions {
		if _, listed := slices.BinarySearch(indexes, p.Index); !listed {
			continue
		}
		for _, id := range p.Replicas {
			if (p.Leader < 0 || !slices.Contains(p.ISR, id)) && !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// groupUnderCauses moves each finding that follows from dead brokers below the finding about the
// last of those brokers.
func groupUnderCauses(found []Finding) []Finding {
	var down []int32
	for _, f := range found {
		if f.ID == brokerDown {
			down = append(down, f.brokers...)
		}
	}
	var out []Finding
	below := map[int32][]Finding{}
	found = slices.DeleteFunc(found, func(f Finding) bool {
		isUp := func(id int32) bool { return !slices.Contains(down, id) }
		if f.ID == brokerDown || len(f.brokers) == 0 || slices.ContainsFunc(f.brokers, isUp) {
			return false
		}
		f.Cause = BrokerList(slices.Sorted(slices.Values(f.brokers)))
		if !f.ownFix {
			f.Fix = "start " + f.Cause
		}
		if f.Below() {
			below[slices.Max(f.brokers)] = append(below[slices.Max(f.brokers)], f)
		} else {
			out = append(out, f)
		}
		return true
	})
	for _, f := range found {
		out = append(out, f)
		if f.ID == brokerDown {
			out = append(out, below[f.brokers[0]]...)
		}
	}
	return out
}

// Below reports whether the finding is listed below the findings about its Cause. The finding about
// a missing controller is listed first instead, because without a controller all other findings may
// be out of date.
func (f Finding) Below() bool { return f.Cause != "" && f.ID != noControllerID }

// Advice is Fix, unless that only repeats the advice of the finding's cause.
func (f Finding) Advice() string {
	if f.Cause != "" && !f.ownFix {
		return ""
	}
	return f.Fix
}

// Causes counts the findings that follow from no other.
func Causes(found []Finding) (n int) {
	for _, f := range found {
		n += oneIf(f.Cause == "")
	}
	return n
}

// Outages are the findings about brokers that are down, with their consequences.
func Outages(c Cluster) []Finding {
	return slices.DeleteFunc(Reasons(c), func(f Finding) bool { return f.ID != brokerDown && f.Cause == "" })
}

// Stale says why the cluster's description may be old. It is empty if there is a controller.
func (c Cluster) Stale() string {
	if c.Controller >= 0 {
		return ""
	}
	text := fmt.Sprintf("the metadata log has no leader: nothing can be changed, and this is what broker %d last knew",
		c.AnsweredBy)
	if c.ContactMs > 0 {
		text += ", " + humanize.Duration(time.Duration(c.ContactMs)*time.Millisecond) + " ago"
	}
	if voters := len(c.Voters()); voters > 0 {
		text += fmt.Sprintf(" (%d of %d voters answer)", c.LiveVoters(), voters)
	}
	return text
}

func (c Cluster) brokerAnswers(id int32) bool {
	_, ok := c.Nodes[id]
	return ok
}
