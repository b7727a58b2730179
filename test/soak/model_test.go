package soak

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/test/internal/check"
)

const (
	// mirrorDeletionLag is how long a mirror may take to apply a deletion. It covers the mirror's
	// deletion delay, and faults during that delay.
	mirrorDeletionLag = 3 * time.Minute
	// maxRecordDelay is how long an unacknowledged record may take to appear. It covers its
	// producer's session, the request's time in flight, and the checker's read.
	maxRecordDelay = 3 * time.Minute
)

// model is the expected state, built from the responses that the applications and the operator have
// received. It does no I/O.
type model struct {
	sync.Mutex
	topics    map[string]*topic
	registers map[string]*register
	queue     shareGroupModel
	values    int64 // the last value that was assigned to a record
	// exactlyOnceFrom is the first value that the copier must copy exactly once. A failover, or a
	// trim of its input, voids that guarantee for earlier records.
	exactlyOnceFrom int64
}

// cleanupPolicy is how a topic removes records.
type cleanupPolicy struct {
	retention time.Duration // 0 keeps everything
	compact   bool
}

// policyPeriod is a cleanup policy, with the time by which every site is known to have replaced it.
type policyPeriod struct {
	cleanupPolicy
	end time.Time // zero while it may be in effect
}

// topic is one incarnation of a topic.
type topic struct {
	name       string
	partitions int32
	policies   []policyPeriod    // the last is the newest
	settings   map[string]string // those that the operator has set
	// maxLogStart and minLogStart reflect the operator's trims, by partition. Records below
	// maxLogStart may have been deleted, and records below minLogStart must have been.
	maxLogStart, minLogStart map[int32]int64
	trimmed                  bool
	switchedAt               time.Time // when its clients last switched sites; older records can have a mirror's gaps
	// mirrorEqual spans the first and the last time at which the mirror topic was found equal,
	// since the last trim, policy change or site switch.
	mirrorEqual interval
	// failedOver and recreated are set if a failover has happened, or the topic has a new id, since
	// the mirror topic was last found equal.
	failedOver, recreated bool
	writes                map[int64]*write
	reads                 []check.Read // by groups, since the last site switch
}

func newTopic(name string, partitions int32, p cleanupPolicy) *topic {
	return &topic{
		name: name, partitions: partitions, policies: []policyPeriod{{cleanupPolicy: p}}, settings: map[string]string{},
		maxLogStart: map[int32]int64{}, minLogStart: map[int32]int64{}, writes: map[int64]*write{},
	}
}

func (t *topic) policy() cleanupPolicy { return t.policies[len(t.policies)-1].cleanupPolicy }

// compactedSince reports whether a site may have compacted the topic then, or later.
func (t *topic) compactedSince(then time.Time) bool {
	return slices.ContainsFunc(t.policies, func(r policyPeriod) bool {
		return r.compact && (r.end.IsZero() || r.end.After(then))
	})
}

// markMirrored records that both sites have the topic with its newest policy.
func (t *topic) markMirrored(now time.Time) {
	if t.mirrorEqual.from.IsZero() || t.recreated {
		t.mirrorEqual.from = now
	}
	t.failedOver, t.recreated, t.mirrorEqual.to = false, false, now
	for i := range len(t.policies) - 1 {
		if t.policies[i].end.IsZero() {
			t.policies[i].end = now
		}
	}
}

// mayBlockMirror reports whether the manual has a reason why mirroring of the topic can fail, or
// can delay a deletion.
func (t *topic) mayBlockMirror() bool {
	hasRemoved, settled := t.trimmed || len(t.policies) > 1, t.mirrorEqual.to.Sub(t.mirrorEqual.from) > mirrorDeletionLag
	return t.failedOver || t.recreated || t.policy() != cleanupPolicy{} || hasRemoved && !settled
}

// write is a record that was sent. Its outcome is what a read_committed consumer must find, so a
// transactional record counts as failed until the commit is requested.
type write struct {
	check.Write
	key             string
	tombstone       bool
	timestamp       time.Time
	brokerTimestamp bool      // the broker has set a later timestamp
	sent, known     time.Time // known is when its outcome became check.OutcomeOK
	txn             *[]*write // all writes of its transaction
	source          int64     // the value of the input from which the copier made it

	expired, superseded bool      // retention, or compaction, may have removed it
	goneAt              time.Time // since when consumers no longer get it
}

// confirm marks a record as committed, together with the rest of its transaction.
func (w *write) confirm(now time.Time) {
	all := []*write{w}
	if w.txn != nil {
		all = *w.txn
	}
	for _, w := range all {
		if w.Outcome == check.OutcomeUnknown {
			w.Outcome, w.known = check.OutcomeOK, now
		}
	}
}

func (w *write) knownAt(t time.Time) bool { return w.Outcome == check.OutcomeOK && !w.known.After(t) }

// record is a record that a consumer received.
type record struct {
	check.LogEntry
	key       string
	tombstone bool
	timestamp time.Time
}

// log is a partition as read by a new read_committed consumer.
type log struct {
	start, stable, end int64
	records            []record
	isMirror           bool // a mirror has gaps where the source's retention deleted records first
}

// markRemovable marks the records that the topic's policies may have removed by now.
func (t *topic) markRemovable(now time.Time) {
	for _, p := range t.policies {
		end, newest := now, map[string]int64{}
		if !p.end.IsZero() {
			end = p.end
		}
		for _, w := range t.writes {
			if w.Outcome != check.OutcomeFailed && !w.sent.After(end) {
				newest[w.key] = max(newest[w.key], w.Value)
			}
		}
		for _, w := range t.writes {
			// For a timestamp in the future, retention may count from the time of the write.
			w.expired = w.expired || p.retention > 0 && max(end.Sub(w.timestamp), end.Sub(w.sent)) > p.retention
			w.superseded = w.superseded || p.compact && (w.Value < newest[w.key] || w.mayBeErased(end))
		}
	}
}

func (w *write) mayBeErased(now time.Time) bool {
	return w.tombstone && w.Outcome != check.OutcomeFailed && now.Sub(w.sent) > tombstoneRetention
}

// supersedingValues returns, for each key, the newest value that compaction may have removed from
// these logs. Three kinds of writes supersede a key's older records: one that is present, one that
// was written after the logs were read, and a tombstone that may have been removed itself. An
// unacknowledged value supersedes nothing unless it is present.
func (t *topic) supersedingValues(logs []log, since, now time.Time) map[string]int64 {
	present, supersedingValues := valuesIn(logs), map[string]int64{}
	for _, w := range t.writes {
		late := w.Outcome == check.OutcomeOK && !w.knownAt(since) && w.Offset >= logs[w.Partition.Index].stable
		if present[w.Value] || late {
			supersedingValues[w.key] = max(supersedingValues[w.key], w.Value-1)
		} else if w.mayBeErased(now) {
			supersedingValues[w.key] = max(supersedingValues[w.key], w.Value)
		}
	}
	return supersedingValues
}

func valuesIn(logs []log) map[int64]bool {
	present := map[int64]bool{}
	for _, l := range logs {
		for _, r := range l.records {
			present[r.Value] = true
		}
	}
	return present
}

// mayBeDeleted reports whether retention or a trim may have deleted a record from the start of its
// log, or of the mirror's source log.
func (t *topic) mayBeDeleted(w *write, l log) bool {
	return w.Offset < t.maxLogStart[w.Partition.Index] ||
		w.expired && (w.Offset < l.start || l.isMirror || w.sent.Before(t.switchedAt))
}

// resolveUnknownWrites uses the logs of the live site to decide the writes whose outcome the
// producer never learned.
func (t *topic) resolveUnknownWrites(logs []log, now time.Time) {
	present := map[int64]bool{}
	for _, l := range logs {
		for _, r := range l.records {
			present[r.Value] = true
			if w := t.writes[r.Value]; w != nil && w.Outcome == check.OutcomeUnknown {
				w.Offset = r.Offset
				w.confirm(now)
			}
		}
	}
	for _, w := range t.writes {
		if present[w.Value] {
			w.goneAt = time.Time{}
		} else if w.superseded && w.goneAt.IsZero() && w.Offset < logs[w.Partition.Index].stable {
			w.goneAt = now
		}
		// A record that is still absent, and that nothing can have removed, was never written.
		unacknowledged, l := w.Outcome == check.OutcomeUnknown && w.Offset < 0, logs[w.Partition.Index]
		keepsAll := !t.trimmed && len(t.policies) == 1 && t.policy() == cleanupPolicy{}
		if unacknowledged && keepsAll && l.stable == l.end && now.Sub(w.sent) > maxRecordDelay {
			w.Outcome = check.OutcomeFailed
		}
	}
}

// checkLogs lists the problems in logs that must have everything that was acknowledged at since.
func (t *topic) checkLogs(logs []log, since, now time.Time) (problems []string) {
	t.markRemovable(now)
	h := check.History{Final: map[check.Partition][]check.LogEntry{}}
	for p, l := range logs {
		at := check.Partition{Topic: t.name, Index: int32(p)}
		for _, r := range l.records {
			h.Final[at] = append(h.Final[at], r.LogEntry)
		}
		problems = append(problems, t.checkKeys(at, l, since)...)
	}
	for _, value := range slices.Sorted(maps.Keys(t.writes)) {
		sent := t.writes[value].Write
		sent.Txn = 0 // Outcome is already the transaction's, which package check would otherwise look up
		h.Writes = append(h.Writes, sent)
	}
	supersedingValues := t.supersedingValues(logs, since, now)
	mayBeMissing := func(sent check.Write) bool {
		w, l := t.writes[sent.Value], logs[sent.Partition.Index]
		// An open transaction hides later records, but none stays open for long.
		hidden := l.stable <= w.Offset && w.Offset < l.end && since.Sub(w.known) < recoveryTimeout
		return !w.knownAt(since) || hidden || w.superseded && w.Value <= supersedingValues[w.key] || t.mayBeDeleted(w, l)
	}
	for _, a := range append(check.Durability(h, check.DurabilityOptions{MayLose: mayBeMissing}), check.Order(h)...) {
		l := logs[a.Partition.Index]
		problems = append(problems, fmt.Sprintf("%s; the log is from %d to %d, stable to %d", a, l.start, l.end, l.stable))
	}
	return problems
}

// checkKeys compares each record with what was sent, and looks for keys that are present although
// their tombstone is gone.
func (t *topic) checkKeys(at check.Partition, l log, since time.Time) (problems []string) {
	last := map[string]record{}
	for _, r := range l.records {
		last[r.key] = r
		w := t.writes[r.Value]
		if w != nil && (w.key != r.key || w.tombstone != r.tombstone || !w.brokerTimestamp && !w.timestamp.Equal(r.timestamp)) {
			problems = append(problems, fmt.Sprintf("changed: %s: offset %d has another key or time", at, r.Offset))
		}
	}
	for _, w := range t.writes {
		r, ok := last[w.key]
		ok = ok && !r.tombstone && w.Partition == at && w.tombstone && w.knownAt(since)
		if ok && r.Offset < w.Offset && w.Offset < l.stable && !t.mayBeDeleted(w, l) {
			problems = append(problems, fmt.Sprintf("undeleted: %s: key %s is back at %d, without its tombstone at %d",
				at, w.key, r.Offset, w.Offset))
		}
	}
	return problems
}

// checkLive adds the checks that apply only at the site that the clients use: trims have taken
// effect, and no group member has skipped a record or received one that differs from the log.
func (t *topic) checkLive(logs []log) (problems []string) {
	h := check.History{Reads: t.reads, Final: map[check.Partition][]check.LogEntry{}}
	for p, l := range logs {
		at := check.Partition{Topic: t.name, Index: int32(p)}
		if l.start < t.minLogStart[at.Index] {
			problems = append(problems, fmt.Sprintf("untrimmed: %s: it starts at %d, but was trimmed to %d",
				at, l.start, t.minLogStart[at.Index]))
		}
		for _, r := range l.records {
			if w := t.writes[r.Value]; w != nil && !w.expired && !w.superseded && !t.mayBeDeleted(w, l) {
				h.Final[at] = append(h.Final[at], r.LogEntry)
			}
		}
	}
	for _, a := range check.Order(h) {
		problems = append(problems, a.String())
	}
	return problems
}

// checkSettings compares a topic's dynamic settings with those that the operator has set. Each site
// chooses its own min.insync.replicas, and a site without an object store chooses its own tiering
// settings.
func (t *topic) checkSettings(own map[string]string, hasStore bool) (problems []string) {
	names := maps.Clone(own)
	maps.Copy(names, t.settings)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if own[name] != t.settings[name] && name != "min.insync.replicas" && (hasStore || tiering[name] == "") {
			problems = append(problems, fmt.Sprintf("the settings differ from the users': %s has %s=%q, not %q",
				t.name, name, own[name], t.settings[name]))
		}
	}
	return problems
}

// checkFailback lists the acknowledged records that a site has lost by becoming a mirror. It must
// also keep the records that its new source does not have, unless a cleanup policy may have removed
// them, or a failover has discarded them.
func (t *topic) checkFailback(before, after []log) (problems []string) {
	present := valuesIn(after)
	for _, l := range before {
		for _, r := range l.records {
			w := t.writes[r.Value]
			if w != nil && w.Outcome == check.OutcomeOK && !w.expired && !present[w.Value] && !t.compactedSince(w.sent) &&
				!t.recreated {
				problems = append(problems, fmt.Sprintf("discarded by the return: offset %d of %s", r.Offset, w.Partition))
			}
		}
	}
	return problems
}

// overdue returns an error if the logs have a record that the topic's policy should have removed by
// then.
func (t *topic) overdue(logs []log, then time.Time) error {
	p, newest := t.policy(), map[string]int64{}
	for _, w := range t.writes {
		if w.knownAt(then) {
			newest[w.key] = max(newest[w.key], w.Offset)
		}
	}
	for i, l := range logs {
		for _, r := range l.records {
			if p.compact && r.Offset < newest[r.key] {
				return fmt.Errorf("compaction never removes offset %d of %s-%d", r.Offset, t.name, i)
			}
			if p.retention > 0 && r.timestamp.Add(p.retention).Before(then) {
				return fmt.Errorf("retention never removes offset %d of %s-%d", r.Offset, t.name, i)
			}
		}
	}
	return nil
}

// switchSite records that the clients have switched to the site with these logs. A main site that
// has adopted the topic keeps its older records, so only the first cutover must have applied every
// trim.
func (t *topic) switchSite(logs []log, now time.Time) {
	for p, l := range logs {
		if !t.switchedAt.IsZero() {
			t.minLogStart[int32(p)] = min(t.minLogStart[int32(p)], l.start)
		}
	}
	t.switchedAt, t.mirrorEqual, t.reads = now, interval{}, nil
}

// failOver marks the records that the mirror is missing as lost, unless they were acknowledged
// before it last caught up. From now on, the mirror must keep all its records, including those that
// the failed site had trimmed or compacted.
func (t *topic) failOver(logs []log, caughtUp, now time.Time) {
	t.switchedAt, t.failedOver = now, true
	t.switchSite(logs, now)
	present, tail := map[int64]bool{}, map[int32]int64{}
	for p, l := range logs {
		tail[int32(p)] = l.start
		for _, r := range l.records {
			present[r.Value], tail[int32(p)] = true, r.Offset+1
		}
	}
	for _, w := range t.writes {
		l, late := logs[w.Partition.Index], !w.knownAt(caughtUp)
		w.txn, w.goneAt = nil, time.Time{} // a failover may split a transaction
		switch {
		case present[w.Value]:
			w.superseded = false
		case w.Outcome == check.OutcomeFailed:
		case late && w.Offset >= tail[w.Partition.Index]:
			w.Outcome = check.OutcomeFailed
		case late && w.Txn != 0 || w.superseded || t.mayBeDeleted(w, l):
			w.Outcome = check.OutcomeUnknown
		}
	}
	for p, l := range logs {
		t.maxLogStart[int32(p)] = min(t.maxLogStart[int32(p)], l.start)
	}
}

// checkCopier checks that each input that the copier has processed has exactly one output. With
// done, the copier must have processed all inputs.
func (l *model) checkCopier(in, out []log, done bool) (problems []string) {
	h := check.History{Final: map[check.Partition][]check.LogEntry{}}
	outputs := l.topics[copies].writes
	stage := check.PipelineStage{Offsets: map[check.Partition]int64{}, Source: func(v int64) int64 { return outputs[v].source }}
	for p := range in {
		from, to := check.Partition{Topic: payments, Index: int32(p)}, check.Partition{Topic: copies, Index: int32(p)}
		stage.In, stage.Out, stage.Offsets[from] = append(stage.In, from), append(stage.Out, to), in[p].end
		copied := map[int64]bool{}
		for _, r := range out[p].records {
			if w := outputs[r.Value]; w != nil && w.source >= l.exactlyOnceFrom {
				h.Final[to], copied[w.source] = append(h.Final[to], r.LogEntry), true
			}
		}
		for _, r := range in[p].records {
			if r.Value >= l.exactlyOnceFrom && (done || len(copied) > 0) {
				h.Final[from] = append(h.Final[from], r.LogEntry)
				delete(copied, r.Value)
			}
		}
	}
	for _, a := range check.Pipeline(h, stage) {
		problems = append(problems, a.String())
	}
	return problems
}

// checkBackup adds the checks that apply only to a restored backup: no transaction is open or
// incomplete, and no record is present that compaction had removed before erasedBy.
func (l *model) checkBackup(restored map[string][]log, erasedBy time.Time) (problems []string) {
	present := map[*write]bool{}
	for name, logs := range restored {
		if p := slices.IndexFunc(logs, func(in log) bool { return in.stable < in.end }); p >= 0 {
			problems = append(problems, fmt.Sprintf("open: %s-%d has a transaction that nobody will end", name, p))
		}
		for value := range valuesIn(logs) {
			if w := l.topics[name].writes[value]; w != nil {
				present[w] = true
			}
		}
	}
	for w := range present {
		if !w.goneAt.IsZero() && w.goneAt.Before(erasedBy) {
			problems = append(problems, fmt.Sprintf("not erased: %s: offset %d, which compaction had removed",
				w.Partition, w.Offset))
		}
		if w.txn == nil {
			continue
		}
		for _, o := range *w.txn {
			t, logs := l.topics[o.Partition.Topic], restored[o.Partition.Topic]
			absent := logs != nil && t.writes[o.Value] == o && !present[o]
			if absent && !o.superseded && !t.mayBeDeleted(o, logs[o.Partition.Index]) {
				problems = append(problems, fmt.Sprintf("torn: %s: offset %d is missing, but its transaction is at %d of %s",
					o.Partition, o.Offset, w.Offset, w.Partition))
			}
		}
	}
	return problems
}
