package health

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// DiagnosisReason identifies a kind of Diagnosis of a consumer group's progress. Scripts depend on
// its values.
type DiagnosisReason string

// The reasons.
const (
	ReasonRecordsLost      DiagnosisReason = "lost"
	ReasonRecordsDiscarded DiagnosisReason = "gave-up"
	ReasonDLQUnusable      DiagnosisReason = "no-dead-letters"
	ReasonRecordsFailing   DiagnosisReason = "failing"
	ReasonLossImminent     DiagnosisReason = "will-lose"
	ReasonBlockedByTxn     DiagnosisReason = "held"
	ReasonRebalancing      DiagnosisReason = "rebalancing"
	ReasonLocksExpiring    DiagnosisReason = "locks-expire"
	ReasonStuck            DiagnosisReason = "stuck"
	ReasonInFlightLimit    DiagnosisReason = "window-full"
	ReasonThrottled        DiagnosisReason = "throttled"
	ReasonFallingBehind    DiagnosisReason = "falling-behind"
	ReasonCompacted        DiagnosisReason = "compacted"
	ReasonUnknown          DiagnosisReason = "unknown"
	ReasonNoMembers        DiagnosisReason = "no-members"
	ReasonOffsetsExpiring  DiagnosisReason = "expiring"
	ReasonBehind           DiagnosisReason = "behind"
	ReasonCatchingUp       DiagnosisReason = "catching-up"
	ReasonLongProcessing   DiagnosisReason = "working"
	ReasonRecordsDeferred  DiagnosisReason = "waiting"
	ReasonKeepingUp        DiagnosisReason = "keeps-up"
	ReasonUpToDate         DiagnosisReason = "up-to-date"
)

// reasonOrder is the order in which equally urgent diagnoses are listed.
var reasonOrder = [...]DiagnosisReason{
	ReasonRecordsLost, ReasonRecordsDiscarded, ReasonDLQUnusable, ReasonRecordsFailing, ReasonLossImminent,
	ReasonBlockedByTxn, ReasonRebalancing, ReasonLocksExpiring, ReasonStuck, ReasonInFlightLimit, ReasonThrottled,
	ReasonFallingBehind, ReasonCompacted, ReasonUnknown, ReasonNoMembers, ReasonOffsetsExpiring, ReasonBehind,
	ReasonCatchingUp, ReasonLongProcessing, ReasonRecordsDeferred, ReasonKeepingUp, ReasonUpToDate,
}

const (
	// behindThreshold is the time lag from which a group counts as behind. A shorter lag is normal,
	// because clients commit only every few seconds.
	behindThreshold = 30 * time.Second
	// lossHorizon is how far in advance a loss of records to retention is reported.
	lossHorizon = 24 * time.Hour
	// rateTolerance is the fraction by which two rates may differ and still count as equal.
	rateTolerance = 0.1
	// commitNoise is a fraction of the produce rate. A lag that grows more slowly than this may be
	// merely an effect of the timing of commits.
	commitNoise = 0.02
	// A partition is reported as far behind if its time lag is outlierFactor times that of most
	// partitions.
	outlierFactor = 5
)

// Diagnosis is one statement about a group's progress, with advice. Its Severity is Warning for a
// problem, Info for something that may be intended, and empty if all is well.
type Diagnosis struct {
	Reason       DiagnosisReason
	Severity     Severity
	Text, Advice string
	Topic        string // the topic that the diagnosis is about, if any
	Partition    int32  // the partition that is blocked, stuck, or far behind the others

	weight       float64 // of the diagnoses with the same reason, the highest is shown
	skipsRecords bool    // the group's offset is beyond the end of a log
	findingID    string  // set if the diagnosis has a finding of its own
}

// DiagnoseGroup describes how a group is progressing and why, with the most urgent diagnosis first.
// It returns at least one diagnosis, and at most one for each reason. It states only what p shows.
func DiagnoseGroup(p kctlmsg.GroupProgress) []Diagnosis {
	seen := map[DiagnosisReason]bool{}
	all := slices.DeleteFunc(allDiagnoses(p), func(s Diagnosis) bool {
		repeated := seen[s.Reason]
		seen[s.Reason] = true
		return repeated
	})
	if len(all) == 0 {
		all = append(all, healthyDiagnosis(p))
	}
	return all
}

// allDiagnoses returns every diagnosis of a group and of each of its topics, the most urgent first.
func allDiagnoses(p kctlmsg.GroupProgress) []Diagnosis {
	if p.LeftOut {
		return []Diagnosis{{Reason: ReasonUnknown, Severity: Info, Text: "The group's lag was not measured, because " +
			"the cluster has too many groups. To see its lag, describe the group by name."}}
	}
	if p.Dormant {
		return []Diagnosis{dormant(p)}
	}
	all := slices.Concat(rebalancing(p), discardedRecords(p), deadLetterDiagnoses(p), deferredRecords(p))
	locks := locksOf(p)
	all = slices.Concat(all, locksExpire(p, locks), longProcessing(p, locks))
	for _, t := range p.Topics {
		x := topicProgress{
			t, p.Group, p.Members, time.UnixMilli(p.AtMs), len(p.Topics) > 1, p.Activity, p.Replaced,
			locks.AllMembersBusy(p.Members), lag.IsStalled(&p, &t), time.UnixMilli(lag.WaitingSinceMs(&p, &t)),
		}
		for _, s := range x.diagnoses() {
			s.Topic = t.Topic
			all = append(all, s)
		}
	}
	slices.SortStableFunc(all, func(a, b Diagnosis) int {
		return cmp.Or(cmp.Compare(oneIf(b.Severity == Warning), oneIf(a.Severity == Warning)),
			slices.Index(reasonOrder[:], a.Reason)-slices.Index(reasonOrder[:], b.Reason), cmp.Compare(b.weight, a.weight))
	})
	return all
}

// IsCaughtUp reports whether a group is known to have consumed all records of its topics.
func IsCaughtUp(p kctlmsg.GroupProgress) bool {
	return p.AtMs != 0 && !slices.ContainsFunc(p.Topics, func(t kctlmsg.TopicProgress) bool {
		return t.Lag+t.Lost+t.Queue.Paused+t.Queue.Delayed+t.Queue.Kept > 0 || t.Unmeasured+t.Ahead+len(t.Beyond) > 0
	})
}

func oneIf(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

func healthyDiagnosis(p kctlmsg.GroupProgress) Diagnosis {
	s := Diagnosis{Reason: ReasonUpToDate, Text: "Up to date"}
	var unread int64
	shown := true
	for _, t := range p.Topics {
		unread, shown = unread+t.Lag, shown && keepsUpWithProducers(t)
	}
	switch {
	case len(p.Topics) == 0 && p.Hidden:
		return Diagnosis{Reason: ReasonUnknown, Severity: Info, Text: "The group consumes only topics that you are not " +
			"authorized to describe."}
	case len(p.Topics) == 0 && p.Members > 0:
		return Diagnosis{
			Reason: ReasonUnknown, Severity: Info,
			Text: "The group has members, but no committed offsets in any topic.",
		}
	case p.Members == 0 && unread == 0:
		s = Diagnosis{Reason: ReasonNoMembers, Severity: Info, Text: "The group has no members and no lag"}
	case !shown:
		s = Diagnosis{Reason: ReasonBehind, Severity: Info, Text: "The group has " + humanize.Count(unread, "new record") +
			" to consume"}
	case unread > 0:
		s.Reason, s.Text = ReasonKeepingUp, "The group is keeping up, with a lag of "+humanize.Count(unread, "record")
	}
	if p.Hidden {
		s.Text += " in the topics that you are authorized to describe"
	}
	s.Text += "."
	return s
}

// keepsUpWithProducers reports whether the rates show that a group with a small lag is consuming.
// Half the produce rate is enough, because offsets are committed a few seconds after the records
// arrive.
func keepsUpWithProducers(t kctlmsg.TopicProgress) bool {
	return t.Lag == 0 || t.SpanMs > 0 && 2*t.Read >= t.Arrived
}

// topicProgress holds the data from which a group's progress in one topic is diagnosed.
type topicProgress struct {
	kctlmsg.TopicProgress
	group        string
	members      int
	now          time.Time
	multiTopic   bool // the group has other topics, so the texts name this one
	activity     kctlmsg.Activity
	replaced     bool
	membersBusy  bool // see kctlmsg.AcquisitionLockStats.AllMembersBusy
	stalled      bool
	waitingSince time.Time // see lag.WaitingSinceMs
}

func warningIf(yes bool) Severity {
	if yes {
		return Warning
	}
	return Info
}

// isOverdue reports whether the group's oldest unconsumed record is older than the group's typical
// commit delay explains. Like isBehind, it does not rely on timestamps alone.
func (t topicProgress) isOverdue() bool {
	allowedMs := max(lag.StallThresholdMs(t.activity.Habit), t.SpanMs)
	// A long wait for a commit does not count here if lag.IsStalled does not consider it a stall.
	if wait := t.now.Sub(t.waitingSince); wait >= 3*behindThreshold && !t.stalled && !t.membersBusy {
		allowedMs += wait.Milliseconds()
	}
	return t.TimeLagMs >= allowedMs ||
		t.Arrived > 0 && float64(t.Lag-t.Uncommitted)/float64(t.Arrived)*float64(t.SpanMs) >= float64(allowedMs)
}

// topicPhrase returns the preposition and the topic's name, for a sentence about a group with
// several topics. Otherwise it returns "".
func (t topicProgress) topicPhrase(preposition string) string {
	if !t.multiTopic {
		return ""
	}
	return " " + preposition + " topic " + t.Topic
}

func (t topicProgress) timeLag() time.Duration { return time.Duration(t.TimeLagMs) * time.Millisecond }

func (t topicProgress) diagnoses() (all []Diagnosis) {
	if t.Unmeasured > 0 {
		all = append(all, Diagnosis{
			Reason: ReasonUnknown, Severity: Info, Advice: "run `kctl cluster health` to see the cause",
			Text: fmt.Sprintf("The lag is unknown in %s%s: the leader did not respond.",
				humanize.Count(t.Unmeasured, "partition"), t.topicPhrase("of")),
		})
	}
	// A group keeps its offsets in a topic for a while after its members have unsubscribed from it.
	// The lag of such a topic is not a problem.
	abandoned := t.members > 0 && !t.Subscribed
	if !abandoned {
		all = slices.Concat(all, t.lostToRetention(), t.committedBeyondEnd(), t.retentionRisk(), t.blockedByTxn(), t.stuck(),
			t.throttled(), t.delayExceedsRetention(), t.inFlightLimitReached(), t.compacted())
	}
	all = slices.Concat(all, t.missed(), t.expiring())
	if t.Ahead > 0 && (abandoned || len(t.Beyond) == 0) {
		all = append(all, Diagnosis{
			Reason: ReasonUnknown, Severity: Info,
			Text: fmt.Sprintf("The lag is unknown in %s%s: the group's offset is beyond the end of the log.",
				humanize.Count(t.Ahead, "partition"), t.topicPhrase("of")),
		})
	}
	if t.Lag == 0 {
		return all
	}
	if s, ok := t.stopped(); ok {
		return append(all, s)
	}
	// After the last member has left, the measured consume rate reflects past activity or an offset
	// reset.
	if !t.Subscribed && t.Read == 0 || t.members == 0 && t.activity.Joined {
		return append(all, t.unconsumedDiagnosis())
	}
	if t.waitsForLongJobs() {
		return all
	}
	explained := t.Queue.Locks.Again || slices.ContainsFunc(all, func(s Diagnosis) bool {
		return s.Reason == ReasonBlockedByTxn || s.Reason == ReasonStuck || s.Reason == ReasonThrottled ||
			s.Reason == ReasonInFlightLimit && t.Queue.Paused > 0
	})
	return append(all, t.compareRates(explained)...)
}

func (t topicProgress) lostToRetention() []Diagnosis {
	if t.Lost == 0 {
		return nil
	}
	advice := "the consumers resume automatically at the position set by auto.offset.reset"
	if t.members == 0 { // otherwise the offsets cannot be reset
		advice += "; to resume from the oldest remaining records, run " +
			humanize.Command("`kctl group reset %s --topic %s --to current --yes`", groupArgument(t.group),
				humanize.ShellQuote(t.Topic)) + ", which changes only the offsets that are out of range"
	}
	return []Diagnosis{{
		Reason: ReasonRecordsLost, Severity: Warning, weight: float64(t.Lost),
		Text: fmt.Sprintf("The group has lost %s%s, deleted before being consumed: its committed offsets are "+
			"below the log start offset.",
			humanize.Count(t.Lost, "record"), t.topicPhrase("of")),
		Advice: advice,
	}}
}

// committedBeyondEnd reports a committed offset beyond the end of a log that has lost records, for
// example after a disk was replaced. The lag is then unknown, and the group will skip the records
// that are written until the log reaches that offset again.
func (t topicProgress) committedBeyondEnd() []Diagnosis {
	if len(t.Beyond) == 0 {
		return nil
	}
	reset := "run " + humanize.Command("`kctl group reset %s --topic %s:%s --to start --yes`",
		groupArgument(t.group), humanize.ShellQuote(t.Topic), humanize.IDs(t.Beyond))
	if t.members > 0 {
		reset = "stop the group's consumers, then " + reset
	}
	return []Diagnosis{{
		Reason: ReasonLossImminent, Severity: Warning, weight: math.Inf(1), skipsRecords: true,
		Text: fmt.Sprintf("The group will skip records: its committed offset is beyond the end of the log in %s%s.",
			humanize.Count(len(t.Beyond), "partition"), t.topicPhrase("of")),
		Advice: reset + " to consume the affected partitions from the start; some records may be delivered twice",
	}}
}

// retentionRisk warns that retention will delete unread records. The time is that of the oldest
// unread record; retention deletes whole segments, so the loss may come later.
func (t topicProgress) retentionRisk() []Diagnosis {
	if t.Lag+t.Queue.Paused+t.Queue.Delayed+t.Queue.Kept == 0 || t.Subscribed && t.SpanMs == 0 {
		return nil // whether the group is consuming is not known yet
	}
	left, setting, enough := math.Inf(1), "", ""
	for i, r := range []kctlmsg.RetentionUsage{t.ByAge, t.BySize} {
		// The lag of an active group fluctuates, so its trend predicts nothing while it is far from
		// the retention limit.
		near := r.Used >= 0.5 || t.Read == 0 && t.timeLag() >= behindThreshold && (t.stalled || !t.Subscribed)
		if seconds := (1 - r.Used) / r.PerSecond; near && r.PerSecond > 0 && seconds < left {
			left, setting = seconds, [...]string{"retention.ms", "retention.bytes"}[i]
			enough = enoughRetention(r)
		}
	}
	if left > lossHorizon.Seconds() {
		return nil
	}
	text := "Retention can delete unconsumed records" + t.topicPhrase("of") + " at any moment."
	if left >= 1 {
		text = fmt.Sprintf("Retention will delete unconsumed records%s in %s.", t.topicPhrase("of"), roundedDuration(left))
	}
	return []Diagnosis{{
		Reason: ReasonLossImminent, Severity: Warning, Text: text, weight: -left,
		Advice: "start or speed up the consumers, or increase the retention if there is enough disk space: " +
			humanize.Command("`kctl config set topic %s %s=%s`", t.Topic, humanize.ShellQuote(setting),
				humanize.ShellQuote(enough)),
	}}
}

// enoughRetention returns a retention limit to suggest: one that lasts for twice the lossHorizon,
// rounded up to two significant digits.
func enoughRetention(r kctlmsg.RetentionUsage) string {
	if r.Limit == 0 {
		return "VALUE"
	}
	needed := min(float64(r.Limit)*(r.Used+2*lossHorizon.Seconds()*r.PerSecond), 1e18)
	unit := math.Pow(10, max(0, math.Floor(math.Log10(needed))-1))
	return strconv.FormatFloat(math.Ceil(needed/unit)*unit, 'f', 0, 64)
}

func (t topicProgress) blockedByTxn() []Diagnosis {
	h := t.Held
	age := t.now.Sub(time.UnixMilli(h.SinceMs))
	if h.Partitions == 0 || age < behindThreshold {
		return nil
	}
	s := Diagnosis{
		Reason: ReasonBlockedByTxn, Severity: warningIf(t.stalled && t.Subscribed && t.Stuck.Partitions == 0),
		Partition: h.Partition, weight: age.Seconds(),
		Advice: "read_committed consumers are blocked until the transaction ends; see `kctl txn list` and `kctl txn " +
			"find-hanging`",
	}
	holder := "an open transaction"
	if h.Txn != "" {
		holder = "transaction " + displayName(h.Txn)
		s.Advice = "read_committed consumers are blocked until the transaction is committed, is aborted or times " +
			"out; see `kctl txn list`"
	}
	s.Text = fmt.Sprintf("The group has been blocked by %s for %s, at offset %d of partition %d%s%s.",
		holder, roundedDuration(age.Seconds()),
		h.Offset, h.Partition, t.topicPhrase("of"), otherPartitionsText(h, "is blocked", "are blocked"))
	return []Diagnosis{s}
}

func (t topicProgress) stuck() []Diagnosis {
	s := t.Stuck
	if s.Partitions == 0 && t.stalled && t.Subscribed && t.blockedByTxn() == nil { // its members are new
		s = t.Waiting
	}
	if s.Partitions == 0 {
		return nil
	}
	return []Diagnosis{{
		Reason: ReasonStuck, Severity: warningIf(t.stalled), Partition: s.Partition, weight: -float64(s.SinceMs),
		Text: fmt.Sprintf("The group has made no progress on partition %d%s since %s%s.", s.Partition, t.topicPhrase("of"),
			clockTime(time.UnixMilli(s.SinceMs), t.now), otherPartitionsText(s, "is stalled", "are stalled")),
		Advice: t.inspectAdvice(s),
	}}
}

// inspectAdvice returns the advice for a partition in which a group makes no progress.
func (t topicProgress) inspectAdvice(s kctlmsg.LongestStalledPartition) string {
	return "check the application logs of the consumer assigned to this partition, and inspect the next record: " +
		humanize.Command("`kctl consume %s -p %d -s %d -n 1 --isolation read_uncommitted`", t.Topic, s.Partition, s.Offset)
}

func (t topicProgress) throttled() []Diagnosis {
	if t.Throttled == 0 || !t.Subscribed && t.Read == 0 { // the throttled consumer is not this group
		return nil
	}
	return []Diagnosis{{
		Reason: ReasonThrottled, Severity: Info, weight: float64(t.Lag),
		Text: fmt.Sprintf("The group is throttled by karst.replay.bytes.per.second in %s%s, where it reads older "+
			"records from disk.",
			humanize.Count(t.Throttled, "partition"), t.topicPhrase("of")),
		Advice: "wait for the group to catch up, or increase the rate limit. To remove the limit, run " +
			"`kctl config set broker default karst.replay.bytes.per.second=0`",
	}}
}

func otherPartitionsText(s kctlmsg.LongestStalledPartition, one, many string) string {
	switch s.Partitions {
	case 1:
		return ""
	case 2:
		return "; 1 more partition " + one
	}
	return fmt.Sprintf("; %d more partitions %s", s.Partitions-1, many)
}

func (t topicProgress) unconsumedDiagnosis() Diagnosis {
	s := Diagnosis{Reason: ReasonNoMembers, Severity: Info, weight: float64(t.Lag)}
	left := humanize.Count(t.Lag, "record")
	if t.members > 0 {
		s.Text = fmt.Sprintf("No member of the group consumes topic %s, where the lag is %s.", t.Topic, left)
		if t.Arrived > 0 && t.isOverdue() { // no warning, since it may have unsubscribed
			s.findingID = groupStoppedID
			s.Advice = "start the consumer for that topic, unless the group no longer needs the topic"
		}
	} else {
		s.Text = fmt.Sprintf("The group has no members, but still has %s%s left to consume.", left, t.topicPhrase("of"))
	}
	return s
}

// compareRates compares the group's consume rate with the produce rate. If another diagnosis
// already explains the lag, it adds one only when the lag is growing.
func (t topicProgress) compareRates(explained bool) []Diagnosis {
	behind := t.isBehind()
	s := Diagnosis{Reason: ReasonBehind, Severity: Info, weight: float64(t.Lag)}
	distance := humanize.Count(t.Lag, "record") + " behind" + t.topicPhrase("in")
	read, arrive := float64(t.Read), float64(t.Arrived)
	seconds := float64(t.SpanMs) / 1000
	rates := fmt.Sprintf("%s records/s while producers write %s",
		strings.TrimSuffix(FormatRate(read/seconds), "/s"), FormatRate(arrive/seconds))
	growth := fmt.Sprintf("The group is %s, and the lag is growing by %s: it consumes %s.",
		distance, FormatRate((arrive-read)/seconds), rates)
	outlier := t.hasOutlier() && t.Subscribed
	// If one of many partitions is stalled, the rates differ only slightly, but permanently.
	falls := arrive > read*(1+rateTolerance) || arrive > read && (outlier || t.Stuck.Partitions > 0)
	switch {
	case behind && falls:
		s.Reason, s.Text = ReasonFallingBehind, growth
		if arrive > read*(1+rateTolerance) {
			s.Text = fmt.Sprintf("The group consumes %s, so its lag is growing. The group is now %s.", rates, distance)
		}
		// For a group that consumes nothing, the stall detection decides whether to warn.
		s.Severity = warningIf((t.Read > 0 || t.membersBusy) && t.isOverdue())
		if !explained {
			s.Advice = t.speedUpAdvice()
		}
	case explained, !behind && t.Uncommitted == 0:
		return nil
	case !behind:
		s.Reason, s.Text = ReasonUnknown, fmt.Sprintf("The group's lag includes %s in partitions%s where it has not yet "+
			"committed an offset.",
			humanize.Count(t.Uncommitted, "record"), t.topicPhrase("of"))
	case t.Unobserved:
		s.Text = fmt.Sprintf("The group is %s; its consumption rate is not available.", distance)
	case t.SpanMs == 0:
		s.Text = fmt.Sprintf("The group is %s; its consumption rate is not known yet.", distance)
	case t.secondsLeft() > 0:
		s.Reason, s.Severity, s.weight = ReasonCatchingUp, "", t.secondsLeft()
		s.Text = fmt.Sprintf("The group will catch up%s in %s: it consumes %s.",
			t.topicPhrase("with"), roundedDuration(s.weight), rates)
	case arrive > read*(1+commitNoise):
		s.Text = growth
	case arrive > read:
		s.Text = fmt.Sprintf("The group is %s, and is not catching up: it consumes %s.", distance, rates)
	default:
		s.Text = fmt.Sprintf("The group remains %s: it consumes %s.", distance, rates)
	}
	if outlier && !explained && s.Reason != ReasonCatchingUp {
		s.Text += fmt.Sprintf(" Partition %d is %s behind, while most others are at most %s behind.", t.Slowest.Partition,
			roundedDuration(t.timeLag().Seconds()), roundedDuration(float64(t.OthersTimeLagMs)/1000))
		s.Partition, s.Advice = t.Slowest.Partition, t.inspectAdvice(t.Slowest)
	}
	return []Diagnosis{s}
}

// hasOutlier reports whether the time lag of one partition is far above that of most others.
func (t topicProgress) hasOutlier() bool {
	return t.Slowest.Partitions > 0 && t.timeLag() >= behindThreshold && t.TimeLagMs >= outlierFactor*t.OthersTimeLagMs
}

// speedUpAdvice is the advice for a group that falls behind. More members do not help a stuck
// partition.
func (t topicProgress) speedUpAdvice() string {
	switch {
	case t.Queue.Measured > 0:
		return "add consumers or speed them up; if the group consumes nothing, check the consumers' logs"
	case t.members == 0:
		return "start the group's consumers; if they are already running with manual partition assignment, " +
			"speed them up"
	case t.Read == 0:
		return "the group has not committed offsets recently; check the consumers' logs"
	}
	return "speed up the consumers, or add consumers, up to one per partition"
}

// isBehind reports whether the group lags by at least behindThreshold. It does not rely on timestamps
// alone, which may lie in the future: if more records are unread than have arrived lately, some of
// them are old.
func (t topicProgress) isBehind() bool {
	return t.timeLag() >= behindThreshold || t.SpanMs > 0 && t.Lag-t.Uncommitted > t.Arrived
}

// secondsLeft is how long the group takes to reach the end of the topic, or -1 if its lag does not
// shrink.
func (t topicProgress) secondsLeft() float64 {
	if float64(t.Read) <= float64(t.Arrived)*(1+rateTolerance) {
		return -1
	}
	return float64(t.Lag) / float64(t.Read-t.Arrived) * float64(t.SpanMs) / 1000
}

// roundedDuration formats seconds in one rounded unit, such as "3 minutes".
func roundedDuration(seconds float64) string {
	for _, u := range []struct {
		name       string
		size, from float64
	}{{"day", 86400, 2 * 86400}, {"hour", 3600, 100 * 60}, {"minute", 60, 55}} {
		if seconds >= u.from {
			return humanize.Count(int64(math.Round(seconds/u.size)), u.name)
		}
	}
	return humanize.Count(max(1, int64(math.Round(seconds))), "second")
}

// clockTime formats a past time, and includes the date unless the time is recent.
func clockTime(at, now time.Time) string {
	if now.Sub(at) < 20*time.Hour {
		return at.UTC().Format("15:04 UTC")
	}
	return at.UTC().Format("2006-01-02 15:04 UTC")
}

// displayName shortens a name that a client has chosen, and quotes it unless it is plain.
func displayName(name string) string {
	const most = 100
	if runes := []rune(name); len(runes) > most {
		name = string(runes[:most]) + "..."
	}
	if hostName().MatchString(name) {
		return name
	}
	return strconv.Quote(name)
}

// groupArgument returns a group's name for humanize.Command, or a placeholder if the name cannot be
// printed in a command.
func groupArgument(name string) string {
	unfit := func(r rune) bool { return r == '`' || !unicode.IsPrint(r) }
	if len(name) > 255 || strings.ContainsFunc(name, unfit) {
		return "GROUP"
	}
	return name
}

// RedactGroupProgress returns the part of p that a user may see, given which topics and
// transactional ids the user may describe.
func RedactGroupProgress(p kctlmsg.GroupProgress, seesTopic, seesTxn func(string) bool) kctlmsg.GroupProgress {
	whole := p.Topics
	p.Topics = slices.DeleteFunc(slices.Clone(p.Topics), func(t kctlmsg.TopicProgress) bool { return !seesTopic(t.Topic) })
	for i := range p.Topics {
		if held := &p.Topics[i].Held; held.Txn != "" && !seesTxn(held.Txn) {
			held.Txn = ""
		}
	}
	if p.Letters.Fault != "" && !seesTopic(p.Letters.Name) {
		p.Letters = kctlmsg.DeadLetterTopic{Fault: deadLetterFaultHidden}
	}
	p.Hidden = len(p.Topics) < len(whole)
	p.Rebalances = slices.Clone(p.Rebalances)
	for i, r := range p.Rebalances {
		p.Rebalances[i].Reason = ""
		if missedPoll(r) { // other reasons from clients may name topics
			p.Rebalances[i].Reason = pollTimeout
		}
	}
	return p
}

// GroupRates holds a group's rates, summed over all its topics, in records per second.
type GroupRates struct {
	ConsumeRate, ProduceRate float64
	TimeToCatchUp            time.Duration // over all topics; 0 if keeping up, negative if never
}

// GroupRatesOf sums up a group's consume and produce rates. It returns false while any rate is
// unknown.
func GroupRatesOf(p kctlmsg.GroupProgress) (rates GroupRates, known bool) {
	for _, t := range p.Topics {
		if t.SpanMs == 0 {
			return GroupRates{}, false
		}
		rates.ConsumeRate += 1000 * float64(t.Read) / float64(t.SpanMs)
		rates.ProduceRate += 1000 * float64(t.Arrived) / float64(t.SpanMs)
		x := topicProgress{TopicProgress: t}
		if !x.isBehind() && keepsUpWithProducers(t) || rates.TimeToCatchUp < 0 {
			continue
		}
		if left := time.Duration(min(x.secondsLeft(), 1e9) * float64(time.Second)); left < 0 || left > rates.TimeToCatchUp {
			rates.TimeToCatchUp = left
		}
	}
	return rates, len(p.Topics) > 0
}

// FormatRate formats a number of records per second.
func FormatRate(perSecond float64) string {
	if perSecond >= 10 {
		return humanize.Number(int64(math.Round(perSecond))) + "/s"
	}
	return strconv.FormatFloat(perSecond, 'g', 2, 64) + "/s"
}
