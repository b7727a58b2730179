package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/internal/pattern"
	"github.com/karstlog/karst/protocol/private"
)

// pollTimeout is a part of the reason with which Java's classic consumer leaves after
// max.poll.interval.ms. Other clients, and the consumer protocol, give no reason for leaving.
const pollTimeout = "poll timeout has expired"

// missedPoll reports whether a member exceeded max.poll.interval.ms. That includes a member that
// kept its session but did not rejoin in time: clients rejoin when they poll, and send
// max.poll.interval.ms as the time allowed.
func missedPoll(r private.Rebalance) bool {
	return r.Late != "" || strings.Contains(r.Reason, pollTimeout)
}

// A classic member's id is its client id and a UUID, which is new after each departure.
var memberSuffix = pattern.Lazy(`-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

func departedMember(r private.Rebalance) string {
	return memberSuffix().ReplaceAllString(cmp.Or(r.Late, r.Member), "")
}

// departure is a way in which a group loses members, or their assignments.
type departure struct {
	is                func(private.Rebalance) bool
	one, many, advice string
	// troubleFrom is how long the departures must go on to cause a warning. Members also leave in
	// each deployment.
	troubleFrom time.Duration
}

func rebalancing(p private.GroupProgress) (all []Sentence) {
	caused := func(cause group.Cause) func(private.Rebalance) bool {
		return func(r private.Rebalance) bool { return r.Cause == string(cause) && !missedPoll(r) }
	}
	for _, d := range []departure{
		{missedPoll, "misses its poll", "miss their polls", "lower max.poll.records, or raise max.poll.interval.ms", 0},
		{
			caused(group.CauseSession), "stops sending heartbeats", "stop sending heartbeats",
			"look for crashes, long pauses and a failing network, or raise the session timeout", 0,
		},
		{
			caused(group.CauseLeft), "keeps leaving", "keep leaving",
			"the members' logs say why: a restart, or more than max.poll.interval.ms between polls", 10 * time.Minute,
		},
		{
			caused(group.CauseUnwritten), "sends an assignment that cannot be stored", "send assignments that cannot be stored",
			"`kctl doctor` says why the coordinator cannot write", 0,
		},
	} {
		matching := slices.DeleteFunc(slices.Clone(p.Rebalances), func(r private.Rebalance) bool { return !d.is(r) })
		all = append(all, d.recurringSentences(matching, p.AtMs)...)
	}
	return all
}

// recurringSentences reports departures that have repeated, unless the next one is overdue, which
// means that they have stopped.
func (d departure) recurringSentences(rs []private.Rebalance, nowMs int64) []Sentence {
	n := len(rs)
	if n < 3 {
		return nil
	}
	last := rs[n-1]
	span := time.Duration(last.StartedMs-rs[0].StartedMs) * time.Millisecond
	period, quiet := span/time.Duration(n-1), time.Duration(nowMs-last.StartedMs-last.TookMs)*time.Millisecond
	// A few departures within a minute may be a single event. But a fast loop fills the whole
	// history in less than a minute, so many departures do count.
	if span < time.Minute && n < 6 || quiet > 2*period+behindFrom {
		return nil
	}
	why := "members " + d.many
	if !slices.ContainsFunc(rs, func(r private.Rebalance) bool { return departedMember(r) != departedMember(last) }) {
		why = "member " + displayName(departedMember(last)) + " " + d.one
	}
	s := Sentence{
		Reason: Rebalancing, Severity: Info, Advice: d.advice, weight: float64(n),
		Text: fmt.Sprintf("Rebalances every %s because %s.", strings.TrimPrefix(roundedDuration(period.Seconds()), "1 "),
			why),
	}
	if span >= d.troubleFrom {
		s.Severity = Warning
	}
	return []Sentence{s}
}
