package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/impair"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

const (
	// rollingChange is how long a change of a setting may take from one broker to the next.
	rollingChange = 30 * time.Minute
	// longestSleep is the largest step of a clock that a machine's sleep explains: a long weekend.
	longestSleep = 4 * 24 * time.Hour
	setClock     = "set its clock, and run a time service such as chrony or ntpd on every machine"
)

// agreement returns the view of the controller, or else of any broker that has one.
func (s *Snapshot) agreement() (best private.Agreement) {
	for _, a := range s.Logs {
		if a.Agreement != nil && !a.Agreement.Unsettled {
			best = *a.Agreement
			if a.Broker == s.Controller {
				break
			}
		}
	}
	return best
}

func clockSkew(s *Snapshot) (out []Finding) {
	a := s.agreement()
	for _, id := range slices.Sorted(maps.Keys(a.SkewMs)) {
		off := impair.SkewText(time.Duration(a.SkewMs[id]) * time.Millisecond)
		f := Finding{
			Severity: Warning, Subject: BrokerSubject(id), Fix: setClock,
			Evidence: "its clock is " + off + " those of most brokers; nothing is deleted early for that",
		}
		if a.NoMajority {
			f.Evidence = "its clock is " + off + " another broker's, and too few clocks agree to say which is " +
				"wrong; what expires goes by the time that most have reached"
			f.Fix = "compare the clocks of all brokers, and run a time service such as chrony or ntpd on every machine"
		}
		out = append(out, f)
	}
	return out
}

// deletionsWaiting names the brokers that do not delete by their wall clock.
func deletionsWaiting(s *Snapshot) (out []Finding) {
	for _, l := range s.Logs {
		a := cmp.Or(l.Agreement, &private.Agreement{LeapMs: l.ClockJumpMs})
		f := Finding{Severity: Warning, Subject: BrokerSubject(l.Broker)}
		switch {
		case a.Unsettled && s.Nodes[l.Broker].UptimeMs > time.Minute.Milliseconds():
			f.Evidence = "since its start it has not heard the clocks and defaults of enough brokers, so it deletes nothing"
			f.Fix = "start the other brokers, and let it reach their cluster ports"
		case a.Unsettled || a.LeapMs == 0 || a.SkewMs[l.Broker] != 0:
			continue
		case a.LeapAtStart:
			f.Severity, f.Fix = Info, "if it was not off for so long, "+setClock
			f.Evidence = fmt.Sprintf("by its clock it was off for %s; what has expired meanwhile is deleted "+
				"five minutes after its start", millisText(a.LeapMs))
		default:
			f.Evidence = fmt.Sprintf("its wall clock jumped by %s, so retention by time uses the monotonic clock for a day",
				(time.Duration(a.LeapMs) * time.Millisecond).Round(time.Second))
			f.Fix = "nothing if the new time is right, as after the machine has slept; otherwise " + setClock
			if a.LeapMs <= longestSleep.Milliseconds() {
				f.Severity = Info
			}
		}
		out = append(out, f)
	}
	return out
}

func settingsDiffer(s *Snapshot) (out []Finding) {
	for _, d := range s.agreement().Differences {
		f := Finding{Severity: Warning, Subject: d.Names[0], Setting: true, For: s.ageOf(d)}
		f.Evidence, f.Fix = describeDifference(d)
		if f.For < rollingChange {
			f.Severity = Info
			f.Fix = "nothing if you are changing it broker by broker; it becomes a warning after " +
				humanize.Duration(rollingChange) + " without progress. Otherwise " + f.Fix
		}
		out = append(out, f)
	}
	return out
}

// settingsChanging does not let a cluster pass as ready while a difference is too new for a warning.
func settingsChanging(s *Snapshot) (out []Finding) {
	for _, d := range s.agreement().Differences {
		if s.ageOf(d) < rollingChange {
			f := Finding{Severity: Warning, Subject: d.Names[0], Setting: true}
			f.Evidence, f.Fix = describeDifference(d)
			f.Fix = "if you are changing it broker by broker, restart the others with it too. Otherwise " + f.Fix
			out = append(out, f)
		}
	}
	return out
}

// ageOf asks the broker that has seen a difference for longest, so that a restart does not renew it.
func (s *Snapshot) ageOf(d private.Difference) (age time.Duration) {
	for _, l := range s.Logs {
		for _, o := range cmp.Or(l.Agreement, &private.Agreement{}).Differences {
			if slices.Equal(o.Names, d.Names) && maps.Equal(o.Values, d.Values) {
				age = max(age, time.Duration(o.ForMs)*time.Millisecond)
			}
		}
	}
	return age
}

func describeDifference(d private.Difference) (evidence, fix string) {
	if d.Values == nil {
		return "the brokers differ in settings that you may not describe", "ask a user who has that permission"
	}
	var parts []string
	var inForce camp
	for _, c := range campsOf(d) {
		parts = append(parts, settingText(d.Names[0], c.value)+" on "+BrokerList(c.brokers))
		if c.value == d.InForce {
			inForce = c
		}
	}
	evidence = "it is " + strings.Join(parts, ", but ")
	if len(d.Names) > 1 {
		evidence += " (also set as " + strings.Join(d.Names[1:], " or ") + ")"
	}
	switch {
	case !d.Deletes:
		evidence += "; what clients get depends on which broker serves them"
	case d.InForce == "":
		evidence += "; until they agree, topics without a cleanup.policy of their own keep everything"
	default:
		evidence += "; all go by the value of " + BrokerList(inForce.brokers) + ", which keeps most"
	}
	return evidence, adviceForDifference(d)
}

func settingText(name, value string) string {
	ms, err := strconv.ParseInt(value, 10, 43) // larger numbers stand for no limit
	if err == nil && ms >= 1000 && strings.HasSuffix(name, ".ms") {
		return value + " (" + millisText(ms) + ")"
	}
	return cmp.Or(value, "empty")
}
