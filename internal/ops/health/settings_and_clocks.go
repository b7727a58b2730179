package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// rollingChangeGrace is how long a rolling configuration change may take from one broker to the
	// next before the mismatch becomes a warning.
	rollingChangeGrace = 30 * time.Minute
	// maxSuspendTime is the largest clock jump that a suspended machine can plausibly explain: a
	// long weekend.
	maxSuspendTime = 4 * 24 * time.Hour
	fixClockAdvice = "correct the broker's clock, and run a time service such as chrony or ntpd on every machine"
)

// expiryStatus returns the comparison of the brokers' clocks and defaults. It prefers the
// controller's, and otherwise uses that of any broker that has completed the comparison.
func (s *Snapshot) expiryStatus() (best kctlmsg.ExpiryStatus) {
	for _, a := range s.Logs {
		if a.Expiry != nil && !a.Expiry.AwaitingPeers {
			best = *a.Expiry
			if a.Broker == s.Controller {
				break
			}
		}
	}
	return best
}

func clockSkew(s *Snapshot) (out []Finding) {
	a := s.expiryStatus()
	for _, id := range slices.Sorted(maps.Keys(a.SkewMs)) {
		off := impairment.FormatClockSkew(time.Duration(a.SkewMs[id]) * time.Millisecond)
		f := Finding{
			Severity: Warning, Subject: FindingSubjectForBroker(id), Fix: fixClockAdvice,
			Evidence: "the broker's clock is " + off + " the clocks of most other brokers; this does not cause data " +
				"to be deleted early",
		}
		if a.NoMajority {
			f.Evidence = "the broker's clock is " + off + " another broker's clock, and too few clocks agree to " +
				"determine which is wrong. Data expires only when it is old enough according to a majority of " +
				"the brokers' clocks"
			f.Fix = "compare the clocks of all brokers, and run a time service such as chrony or ntpd on every machine"
		}
		out = append(out, f)
	}
	return out
}

// retentionDeferred reports the brokers on which retention is suspended, or does not currently
// follow the system clock.
func retentionDeferred(s *Snapshot) (out []Finding) {
	for _, l := range s.Logs {
		a := cmp.Or(l.Expiry, &kctlmsg.ExpiryStatus{ClockJumpMs: l.ClockJumpMs})
		f := Finding{Severity: Warning, Subject: FindingSubjectForBroker(l.Broker)}
		switch {
		case a.AwaitingPeers && s.Nodes[l.Broker].UptimeMs > time.Minute.Milliseconds():
			f.Evidence = "retention is suspended on this broker: since startup, it has not reached enough other " +
				"brokers to verify its clock and its default retention settings"
			f.Fix = "start the other brokers, and check that this broker can reach their cluster ports"
		case a.AwaitingPeers || a.ClockJumpMs == 0 || a.SkewMs[l.Broker] != 0:
			continue
		case a.JumpAtStartup:
			f.Severity, f.Fix = Info, "if the broker was not down for that long, "+fixClockAdvice
			f.Evidence = fmt.Sprintf("according to its clock, the broker was down for %s; data that expired during "+
				"that time will not be deleted until five minutes after startup", millisText(a.ClockJumpMs))
		default:
			f.Evidence = fmt.Sprintf("the system clock jumped by %s; time-based retention ignores the jump for 24 hours",
				(time.Duration(a.ClockJumpMs) * time.Millisecond).Round(time.Second))
			f.Fix = "no action is needed if the new time is correct, for example after the machine was suspended; " +
				"otherwise " + fixClockAdvice
			if a.ClockJumpMs <= maxSuspendTime.Milliseconds() {
				f.Severity = Info
			}
		}
		out = append(out, f)
	}
	return out
}

func settingsDiffer(s *Snapshot) (out []Finding) {
	for _, d := range s.expiryStatus().Mismatches {
		f := Finding{Severity: Warning, Subject: d.Names[0], Setting: true, For: s.mismatchAge(d)}
		f.Evidence, f.Fix = describeMismatch(d)
		if f.For < rollingChangeGrace {
			f.Severity = Info
			f.Fix = "no action is needed during a rolling configuration change; this finding becomes a warning after " +
				humanize.Duration(rollingChangeGrace) + " without progress. If no such change is in progress, " + f.Fix
		}
		out = append(out, f)
	}
	return out
}

// settingsChanging fails the production checklist for a mismatch that is too recent for
// settingsDiffer to warn about.
func settingsChanging(s *Snapshot) (out []Finding) {
	for _, d := range s.expiryStatus().Mismatches {
		if s.mismatchAge(d) < rollingChangeGrace {
			f := Finding{Severity: Warning, Subject: d.Names[0], Setting: true}
			f.Evidence, f.Fix = describeMismatch(d)
			f.Fix = "if this is a rolling configuration change, restart the remaining brokers with the new value. " +
				"Otherwise, " + f.Fix
			out = append(out, f)
		}
	}
	return out
}

// mismatchAge returns the longest time for which any broker has seen a mismatch, so that one
// broker's restart does not reset the age.
func (s *Snapshot) mismatchAge(d kctlmsg.DefaultSettingMismatch) (age time.Duration) {
	for _, l := range s.Logs {
		for _, o := range cmp.Or(l.Expiry, &kctlmsg.ExpiryStatus{}).Mismatches {
			if slices.Equal(o.Names, d.Names) && maps.Equal(o.Values, d.Values) {
				age = max(age, time.Duration(o.ForMs)*time.Millisecond)
			}
		}
	}
	return age
}

func describeMismatch(d kctlmsg.DefaultSettingMismatch) (evidence, fix string) {
	if d.Values == nil {
		return "the brokers have different values for settings that you are not authorized to describe",
			askAuthorizedUser
	}
	var parts []string
	var effective valueGroup
	for _, c := range groupByValue(d) {
		parts = append(parts, settingText(d.Names[0], c.value)+" on "+FormatBrokerIDs(c.brokers))
		if c.value == d.Effective {
			effective = c
		}
	}
	values := strings.Join(parts, ", but ")
	if last := len(parts) - 1; last > 1 {
		values = strings.Join(parts[:last], ", ") + ", and " + parts[last]
	}
	evidence = "the configured value is " + values
	switch {
	case config.IsTopicPolicy(d.Names[0]):
		return evidence + "; all brokers enforce the strictest combination, which is " + d.Effective,
			clusterWideAdvice(d, d.Effective)
	case !d.AffectsDeletion:
		evidence += "; clients see different behavior depending on which broker serves them"
	case d.Effective == "":
		evidence += "; until the values match, no records are deleted from topics that do not set cleanup.policy"
	default:
		evidence += "; all brokers use the value from " + FormatBrokerIDs(effective.brokers) +
			", because that value retains the most data"
	}
	if len(d.Names) > 1 {
		evidence += ". The setting can also be configured as " + strings.Join(d.Names[1:], " or ")
	}
	return evidence, adviceForMismatch(d)
}

func settingText(name, value string) string {
	ms, err := strconv.ParseInt(value, 10, 43) // larger numbers mean no limit
	switch {
	case err != nil || ms < 0 || !strings.HasSuffix(name, ".ms"):
		return cmp.Or(value, "empty")
	case ms < 1000:
		return value + " ms"
	}
	return value + " ms (" + millisText(ms) + ")"
}
