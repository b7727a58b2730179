package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// pollTimeout is a part of the reason with which Java's classic consumer leaves after
// max.poll.interval.ms. Other clients, and the consumer protocol, give no reason for leaving.
const pollTimeout = "poll timeout has expired"

// missedPoll reports whether a member exceeded max.poll.interval.ms. That includes a member that
// kept its session but did not rejoin in time: clients rejoin when they poll, and send
// max.poll.interval.ms as the time allowed.
func missedPoll(r kctlmsg.GroupRebalance) bool {
	return r.Late != "" || strings.Contains(r.Reason, pollTimeout)
}

// A classic member's id is its client id and a UUID, which is new after each departure.
var memberSuffix = lazyregexp.New(`-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

func departedMember(r kctlmsg.GroupRebalance) string {
	return memberSuffix().ReplaceAllString(cmp.Or(r.Late, r.Member), "")
}

// departureKind is a way in which a group loses members, or their assignments.
type departureKind struct {
	is                func(kctlmsg.GroupRebalance) bool
	one, many, advice string
	graceful          bool // members also leave in this way in each deployment
}

func rebalancing(p kctlmsg.GroupProgress) (all []Diagnosis) {
	caused := func(cause group.RebalanceCause) func(kctlmsg.GroupRebalance) bool {
		return func(r kctlmsg.GroupRebalance) bool { return r.Cause == string(cause) && !missedPoll(r) }
	}
	for _, d := range []departureKind{
		{
			missedPoll, "exceeds max.poll.interval.ms", "exceed max.poll.interval.ms",
			"lower max.poll.records, or increase max.poll.interval.ms", false,
		},
		{
			caused(group.CauseSessionTimeout), "stops sending heartbeats", "stop sending heartbeats",
			"check the consumers for crashes, long pauses and network problems, or increase the session timeout", false,
		},
		{
			caused(group.CauseMemberLeft), "keeps leaving", "keep leaving",
			"check the consumers' logs for restarts, or for gaps between polls that exceed max.poll.interval.ms", true,
		},
		{
			caused(group.CauseWriteFailed), "sends an assignment that cannot be stored", "send assignments that cannot be stored",
			"look for a separate `kctl doctor` finding about rejected SyncGroup requests, which shows why the group " +
				"coordinator cannot store the assignment", false,
		},
	} {
		matching := slices.DeleteFunc(slices.Clone(p.Rebalances), func(r kctlmsg.GroupRebalance) bool { return !d.is(r) })
		all = append(all, d.recurringDiagnoses(lastSeries(matching), p)...)
	}
	return all
}

// manyDepartures is the number of departures that, together with the rejoins, nearly fills a
// group's rebalance history.
const manyDepartures = 6

// lastSeries drops the departures that precede a long quiet period, such as those of an earlier
// deployment.
func lastSeries(rs []kctlmsg.GroupRebalance) []kctlmsg.GroupRebalance {
	var gaps []int64
	for i := 1; i < len(rs); i++ {
		gaps = append(gaps, rs[i].StartedMs-rs[i-1].StartedMs)
	}
	sorted := slices.Sorted(slices.Values(gaps))
	for i, gap := range slices.Backward(gaps) {
		if median := sorted[(len(sorted)-1)/2]; gap > 4*median+behindThreshold.Milliseconds() && !missedPoll(rs[i]) {
			return rs[i+1:]
		}
	}
	return rs
}

// recurringDiagnoses reports departures that have repeated, unless the next one is overdue, which
// means that they have stopped.
func (d departureKind) recurringDiagnoses(rs []kctlmsg.GroupRebalance, p kctlmsg.GroupProgress) []Diagnosis {
	n := len(rs)
	if n < 3 {
		return nil
	}
	last := rs[n-1]
	span := time.Duration(last.StartedMs-rs[0].StartedMs) * time.Millisecond
	period, quiet := span/time.Duration(n-1), time.Duration(p.AtMs-last.StartedMs-last.TookMs)*time.Millisecond
	// A few departures within a minute may be a single event. But a fast loop fills the whole
	// history in less than a minute, so many departures do count.
	if span < time.Minute && n < manyDepartures || quiet > 2*period+behindThreshold {
		return nil
	}
	why := "members " + d.many
	if !slices.ContainsFunc(rs, func(r kctlmsg.GroupRebalance) bool { return departedMember(r) != departedMember(last) }) {
		why = "member " + displayName(departedMember(last)) + " " + d.one
	}
	s := Diagnosis{
		Reason: ReasonRebalancing, Advice: d.advice, weight: float64(n),
		Text: fmt.Sprintf("The group rebalances every %s because %s.",
			strings.TrimPrefix(roundedDuration(period.Seconds()), "1 "),
			why),
	}
	// Departures normally only explain a stall that the offsets show. They are a warning of their
	// own only if the group has no committed offsets that could show one.
	noOffsets := len(p.Topics) == 0 && !p.Hidden || slices.ContainsFunc(p.Topics, func(t kctlmsg.TopicProgress) bool {
		return t.Uncommitted > 0 && t.Uncommitted == t.Lag && t.Read == 0 && p.Activity.MovedMs < rs[0].StartedMs
	})
	// Unlike a deployment, a restart loop keeps emptying the group. Unlike a periodic job, it
	// rejoins immediately.
	loops := n >= manyDepartures && p.Activity.BackMs > rs[n/2].StartedMs &&
		p.Activity.PauseMs < behindThreshold.Milliseconds()
	s.Severity = warningIf(noOffsets && (!d.graceful || loops))
	return []Diagnosis{s}
}
