package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Findings are grouped by root cause. A broker that is down or impaired, or a bad network link,
// makes partitions leaderless and replicas fall out of sync. The findings about those effects keep
// their ids, because scripts select by them. But they are listed under the root finding, which is
// about the broker or the link, and CountRootCauses does not count them.

// networkCauseID is a pseudo broker id in Finding.brokers. It represents the bad links that no
// impaired broker explains.
const networkCauseID = kctlmsg.BlamedOnNetwork

// certificateCauseID is a pseudo broker id in Finding.brokers. It represents the links whose TLS
// handshakes are rejected.
const certificateCauseID = networkCauseID - 1

const brokerDownID, noControllerID = "broker-down", "no-controller"

// quorumLossCauses lists the unresponsive voters, if their absence leaves the cluster without a
// controller. If the voters are not known, all brokers count as voters.
func (c Cluster) quorumLossCauses() (ids []int32) {
	voters := c.Voters()
	for _, m := range c.RegisteredBrokers() {
		votes := slices.ContainsFunc(voters, func(v kctlmsg.RaftServer) bool { return v.Broker == m.ID })
		if !m.Responded && (votes || len(voters) == 0) {
			ids = append(ids, m.ID)
		}
	}
	if c.Controller >= 0 || 2*len(ids) < cmp.Or(len(voters), len(c.Brokers)) {
		return nil
	}
	return ids
}

// isImpaired reports whether an entry of Finding.brokers is an impaired broker or a pseudo id, that
// is, a cause that starting a broker would not fix.
func (c Cluster) isImpaired(id int32) bool {
	_, ok := c.impairment(id)
	return ok || id == networkCauseID || id == certificateCauseID
}

// isolationCauses lists what cuts a broker off from other brokers: its own id if it is impaired,
// the ids of impaired peers, or networkCauseID.
func (c Cluster) isolationCauses(id int32) (causes []int32) {
	if b, ok := c.impairment(id); ok && isUnreachableOrBehind(b) {
		return []int32{id}
	}
	impairments, _ := c.Impairments()
	for _, l := range impairments.Links {
		if l.Involves(id) {
			causes = append(causes, l.Blamed)
		}
	}
	return causes
}

// outOfSyncCause returns the broker, or networkCauseID, that keeps a replica out of a partition's
// ISR. A healthy follower is not the cause if its link to the leader is bad, or if the leader is
// unreachable or behind in its metadata.
func (s *Snapshot) outOfSyncCause(p Partition, replica int32) int32 {
	if p.Leader < 0 || s.isImpaired(replica) || !s.alive(replica) {
		return replica
	}
	if b, ok := s.impairment(p.Leader); ok && isUnreachableOrBehind(b) {
		return p.Leader
	}
	impairments, _ := s.Impairments()
	for _, l := range impairments.Links {
		if l.Involves(replica) && l.Involves(p.Leader) {
			return l.Blamed
		}
	}
	return replica
}

// outOfSyncCauses applies outOfSyncCause to all out-of-sync replicas of the given partitions, and
// returns the sorted, distinct results.
func (s *Snapshot) outOfSyncCauses(t Topic, indexes []int32) (ids []int32) {
	for _, p := range t.Partitions {
		if _, listed := slices.BinarySearch(indexes, p.Index); !listed {
			continue
		}
		for _, id := range p.Replicas {
			if p.Leader < 0 || !slices.Contains(p.ISR, id) {
				ids = append(ids, s.outOfSyncCause(p, id))
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// causesForCount lists the faulty brokers and links, if they have enough replicas to explain n
// affected partitions. Otherwise it returns nil.
func (c Cluster) causesForCount(n int) (ids []int32) {
	links := c.unexplainedLinks()
	for _, m := range c.RegisteredBrokers() {
		if m.Replicas > 0 && (m.Broker.State == "fenced" || c.isImpaired(m.ID)) {
			ids, n = append(ids, m.ID), n-m.Replicas
		} else if slices.ContainsFunc(links, func(l kctlmsg.ImpairedLink) bool { return l.Involves(m.ID) }) {
			ids, n = append(ids, networkCauseID), n-m.Replicas
		}
	}
	if n > 0 {
		return nil
	}
	return ids
}

// causeText formats the sorted entries of Finding.brokers for Finding.Cause.
func causeText(ids []int32) string {
	switch {
	case ids[0] == certificateCauseID && len(ids) == 1:
		return "the certificates"
	case ids[0] == certificateCauseID && ids[1] == networkCauseID && len(ids) > 2:
		return FormatBrokerIDs(ids[2:]) + ", the network and the certificates"
	case ids[0] == certificateCauseID:
		return causeText(ids[1:]) + " and the certificates"
	case ids[0] != networkCauseID:
		return FormatBrokerIDs(ids)
	case len(ids) == 1:
		return "the network"
	}
	return FormatBrokerIDs(ids[1:]) + " and the network"
}

// fixForEffect returns the fix of a finding that the given brokers or links have caused. It never
// advises starting a broker that is running.
func (c Cluster) fixForEffect(ids []int32) string {
	if slices.ContainsFunc(ids, c.isImpaired) || slices.ContainsFunc(ids, c.hasResponded) {
		return "resolve the other findings about " + causeText(ids)
	}
	return "start " + causeText(ids)
}

// groupUnderCauses sets Cause in each finding that root findings fully explain, and moves it below
// the last of those root findings.
func (c Cluster) groupUnderCauses(found []Finding) []Finding {
	roots := map[int32]bool{}
	for _, f := range found {
		if f.root {
			roots[f.brokers[0]] = true
		}
	}
	var out, rest []Finding
	below := map[int32][]Finding{}
	for _, f := range found {
		ids := slices.Compact(slices.Sorted(slices.Values(f.brokers)))
		if !f.root && len(ids) > 0 && !slices.ContainsFunc(ids, func(id int32) bool { return !roots[id] }) {
			f.Cause = causeText(ids)
		}
		if !f.root && !f.ownFix && (f.Cause != "" || slices.ContainsFunc(ids, c.isImpaired)) {
			f.Fix = c.fixForEffect(ids)
		}
		switch {
		case f.IsListedUnderCause():
			below[slices.Max(ids)] = append(below[slices.Max(ids)], f)
		case f.Cause != "":
			out = append(out, f)
		default:
			rest = append(rest, f)
		}
	}
	for _, f := range rest {
		out = append(out, f)
		if f.root {
			out = append(out, below[f.brokers[0]]...)
		}
	}
	return out
}

const dirFullID = "dir-full"

// unknownBroker in Finding.needsSpaceOn means that the broker is not known, so any full disk may be
// the cause.
const unknownBroker = -1

// groupUnderFullDisks moves the effects of full disks below the last dir-full finding, and replaces
// their fix. Their own advice would be to bring back brokers that are already running.
func groupUnderFullDisks(found []Finding) []Finding {
	full := map[int32]bool{}
	for _, f := range found {
		if f.ID == dirFullID {
			full[f.needsSpaceOn[0]], full[unknownBroker] = true, true
		}
	}
	follows := func(f Finding) bool {
		return f.ID != dirFullID && slices.ContainsFunc(f.needsSpaceOn, func(id int32) bool { return full[id] })
	}
	stopsCommits := slices.ContainsFunc(found, func(f Finding) bool {
		return f.ID == "under-min-isr" && f.Topic == metadata.OffsetsTopic && follows(f)
	})
	var rest, effects []Finding
	at := 0
	for _, f := range found {
		if f.Cause == "" && (follows(f) || stopsCommits && f.NeedsAttention() && slices.Contains(stalledGroupIDs, f.ID)) {
			f.Cause, f.Fix, f.ownFix = dirFullID, "resolve the "+dirFullID+" finding", false
			effects = append(effects, f)
			continue
		}
		rest = append(rest, f)
		if f.ID == dirFullID {
			at = len(rest)
		}
	}
	return slices.Insert(rest, at, effects...)
}

// IsListedUnderCause reports whether the finding is listed under the findings about its Cause. The
// finding about a missing controller is listed first instead, because without a controller all
// other findings may be out of date.
func (f Finding) IsListedUnderCause() bool { return f.Cause != "" && f.ID != noControllerID }

// IsCausedBy reports whether the finding is an effect of another finding from the same run of the
// checks.
func (f Finding) IsCausedBy(cause Finding) bool {
	switch {
	case f.Cause == "" || cause.Cause != "":
		return false
	case cause.root:
		return slices.Contains(f.brokers, cause.brokers[0])
	}
	return f.Cause == cause.ID
}

// IsRootCause reports whether the finding is a root cause: a faulty broker or link, under which its
// effects are listed.
func (f Finding) IsRootCause() bool { return f.root }

// DisplayFix returns Fix, or "" if Fix only repeats the advice of the finding's cause.
func (f Finding) DisplayFix() string {
	if f.Cause != "" && !f.ownFix {
		return ""
	}
	return f.Fix
}

// CountRootCauses counts the findings that are not an effect of another finding.
func CountRootCauses(found []Finding) (n int) {
	for _, f := range found {
		n += oneIf(f.Cause == "")
	}
	return n
}

// OutageFindings returns the findings about brokers that are down or impaired and about bad links,
// together with their effects. It also includes data loss reports that have not been dismissed.
func OutageFindings(c Cluster) []Finding {
	return slices.DeleteFunc(QuickCheck(c, time.Time{}), func(f Finding) bool {
		return !f.root && f.ID != recordsLostID && (f.Cause == "" || f.Cause == dirFullID || !f.unhealthy)
	})
}

// StaleDataWarning explains why the cluster's description may be out of date. It returns "" if
// there is a controller.
func (c Cluster) StaleDataWarning() string {
	if c.Controller >= 0 {
		return ""
	}
	text := fmt.Sprintf("the cluster has no controller, so metadata cannot be changed; the information shown is "+
		"the last state known to broker %d", c.RespondingBroker)
	if c.ContactMs > 0 {
		text += ", as of " + humanize.Duration(time.Duration(c.ContactMs)*time.Millisecond) + " ago"
	}
	if voters := len(c.Voters()); voters > 0 {
		text += fmt.Sprintf(" (%d of %d voters responded)", c.LiveVoters(), voters)
	}
	return text
}

func (c Cluster) hasResponded(id int32) bool {
	_, ok := c.Nodes[id]
	return ok
}
