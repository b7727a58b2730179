package process

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
)

// This file is the model that the seeded standby tests check against. It computes what each of two
// sites must hold, by the rules of docs/mirror.md and docs/standby.md. It knows what the users have
// done and what `recover` has listed, and uses no product code. It does not predict the offsets of
// markers, so it takes the offset of each record from its producer, and the start and end of a log
// from the last read that agreed with it. Every value is unique, so a value identifies the step
// that wrote it.

const modelPartitions = 2 // of every topic

type recordOutcome int

const (
	recordCommitted recordOutcome = iota // also a record outside a transaction
	recordAborted
	recordOpen
)

type modelRecord struct {
	offset     int64
	key, value string // an empty value is a tombstone
	outcome    recordOutcome
	epoch      int32 // the leader epoch, once the record has been read
}

func (r modelRecord) String() string { return fmt.Sprintf("%s=%s at %d", r.key, r.value, r.offset) }

func (r modelRecord) in(records []modelRecord) bool {
	return slices.ContainsFunc(records, func(o modelRecord) bool {
		return o.offset == r.offset && o.key == r.key && o.value == r.value
	})
}

type modelLog struct {
	records    []modelRecord // also those that compaction may have removed
	start, end int64
	// keepsOlder indicates that the log has records which its source had trimmed before the
	// adoption.
	keepsOlder bool
	// missingBelow is the offset below which only the source has records, until `recover` fetches them.
	missingBelow int64
	// mayHaveDiverged indicates that the site was lost with records or an open transaction from the
	// offset agreedEnd on, which the other site may not share.
	mayHaveDiverged bool
	agreedEnd       int64
}

// below returns the records whose offsets are lower than the given one.
func (l *modelLog) below(offset int64) []modelRecord {
	return slices.DeleteFunc(slices.Clone(l.records), func(r modelRecord) bool { return r.offset >= offset })
}

func (l *modelLog) drop(from, to int64) {
	l.records = slices.DeleteFunc(slices.Clone(l.records), func(r modelRecord) bool {
		return from <= r.offset && r.offset < to
	})
}

// firstOpen returns the offset at which the open transaction begins, if there is one.
func (l *modelLog) firstOpen() (offset int64, open bool) {
	i := slices.IndexFunc(l.records, func(r modelRecord) bool { return r.outcome == recordOpen })
	if i < 0 {
		return 0, false
	}
	return l.records[i].offset, true
}

// readable returns what a consumer with read_committed gets, unless compaction has removed it.
func (l *modelLog) readable() (records []modelRecord) {
	for _, r := range l.records {
		if r.outcome == recordOpen {
			break
		}
		if r.outcome == recordCommitted {
			records = append(records, r)
		}
	}
	return records
}

type modelTopic struct {
	birth     int // distinguishes a topic from an earlier one with its name
	compacted bool
	logs      [modelPartitions]modelLog

	modelSettings
}

type factKind string

const (
	factOffset          factKind = "the offset of group"
	factTopicPermission factKind = "the permission for a topic of"
	factGroupPermission factKind = "the permission for a group of"
	factQuota           factKind = "the quota of client"
)

// fact identifies something that a site holds besides its topics: an offset, a permission or a
// quota.
type fact struct {
	kind      factKind
	owner     string // a group, a user or a client id
	resource  string // a topic or a group; empty for a quota
	partition int32  // only for an offset
}

func (f fact) String() string {
	switch f.kind {
	case factOffset:
		return fmt.Sprintf("%s %s in %s-%d", f.kind, f.owner, f.resource, f.partition)
	case factQuota:
		return fmt.Sprintf("%s %s", f.kind, f.owner)
	default:
		return fmt.Sprintf("the permission of %s for %s", f.owner, f.resource)
	}
}

func sortedFacts(facts map[fact]string) []fact {
	return slices.SortedFunc(maps.Keys(facts), func(a, b fact) int { return cmp.Compare(a.String(), b.String()) })
}

// siteModel is what one site holds.
type siteModel struct {
	topics map[string]*modelTopic
	facts  map[fact]string
}

func newSiteModel() siteModel { return siteModel{map[string]*modelTopic{}, map[fact]string{}} }

func (m siteModel) topicNames() []string { return slices.Sorted(maps.Keys(m.topics)) }

func (m siteModel) deleteTopic(name string) {
	delete(m.topics, name)
	maps.DeleteFunc(m.facts, func(f fact, _ string) bool { return f.kind == factOffset && f.resource == name })
}

func (m siteModel) endTransaction(outcome recordOutcome) {
	for _, t := range m.topics {
		for p := range t.logs {
			for i, r := range t.logs[p].records {
				if r.outcome == recordOpen {
					t.logs[p].records[i].outcome = outcome
				}
			}
		}
	}
}

// pairModel is the live site, which clients use, and the other site, which mirrors it or will do
// so.
type pairModel struct {
	live, other siteModel
	// copiedBirths and copiedFacts have the topics and facts that were ever on both sites.
	copiedBirths map[int]bool
	copiedFacts  map[fact]bool
	// revokedUnseen has the permissions that a site revoked just before it was lost.
	revokedUnseen map[fact]bool
	// keptAtCut has the offsets that only the other site has, if they are at the offset where its
	// log was truncated.
	keptAtCut map[fact]int64
	// ownRetention indicates that the mirror excludes the retention settings, and so ignores
	// deletions.
	ownRetention bool
}

func newPairModel() pairModel {
	return pairModel{
		newSiteModel(), newSiteModel(), map[int]bool{}, map[fact]bool{}, map[fact]bool{}, map[fact]int64{}, false,
	}
}

// deletedTopics returns the mirror topics whose source topics the live site has deleted and not
// created again.
func (m *pairModel) deletedTopics() []string {
	return slices.DeleteFunc(m.other.topicNames(), func(name string) bool {
		return m.live.topics[name] != nil || !m.copiedBirths[m.other.topics[name].birth]
	})
}

// adopt records what the other site keeps when a new mirror adopts its topics.
func (m *pairModel) adopt() {
	clear(m.keptAtCut)
	for name, t := range m.other.topics {
		source := m.live.topics[name]
		if source == nil || source.birth != t.birth {
			continue
		}
		t.adopt(source.modelSettings)
		for p := range t.logs {
			l := &t.logs[p]
			l.keepsOlder = l.start < min(l.end, source.logs[p].start)
			l.missingBelow = l.start
		}
	}
}

// listedLoss is a row of `kctl mirror recover` or `kctl mirror failover`.
type listedLoss struct {
	Topic      string `json:"topic"`
	Partition  int32  `json:"partition"`
	From       int64  `json:"from"`
	To         int64  `json:"to"`
	Anew       bool   `json:"anew"`
	Reason     string `json:"reason"`
	LagRecords *int64 `json:"lag_records"`
	Aborted    []struct {
		Start int64 `json:"start_offset"`
	} `json:"aborted_transactions"`
}

// discard removes what `recover` has listed from the other site. It returns an error for an
// unnecessary loss.
func (m *pairModel) discard(loss listedLoss) (err error) {
	what := fmt.Sprintf("recover gives up the offsets from %d to %d of %s-%d (%s)",
		loss.From, loss.To, loss.Topic, loss.Partition, loss.Reason)
	t, source := m.other.topics[loss.Topic], m.live.topics[loss.Topic]
	switch {
	case source == nil:
		return fmt.Errorf("%s, but the live site has no such topic", what)
	case source.compacted && t == nil: // its initial sync may have missed tombstones
		return nil
	case t == nil:
		return fmt.Errorf("%s, but that is a new copy of a topic that has lost nothing", what)
	}
	l := &t.logs[loss.Partition]
	if t.birth == source.birth && !t.compacted {
		differs := false
		for p := range t.logs {
			differs = differs || t.logs[p].mayHaveDiverged || t.logs[p].start > source.logs[p].start
		}
		if !differs {
			return fmt.Errorf("%s, but the topic's copy has nothing that differs from the live site", what)
		}
		for _, r := range l.below(source.logs[loss.Partition].start) {
			if loss.From <= r.offset && r.offset < loss.To {
				err = fmt.Errorf("%s, and with them the last copy of the older record %s", what, r)
			}
		}
	}
	l.drop(loss.From, loss.To)
	l.keepsOlder = l.keepsOlder && !loss.Anew
	if loss.Anew {
		l.missingBelow = 0
		m.restartKeptOffsets(loss.Topic, loss.Partition)
		return err
	}
	for _, f := range m.keptOffsets(loss.Topic, loss.Partition) {
		if strings.HasPrefix(m.other.facts[f], fmt.Sprint(loss.From, " ")) {
			m.keptAtCut[f] = loss.From
		}
	}
	return err
}

// keptOffsets returns the offsets in a partition that only the other site has.
func (m *pairModel) keptOffsets(topic string, partition int32) []fact {
	return slices.DeleteFunc(sortedFacts(m.other.facts), func(f fact) bool {
		return f.kind != factOffset || f.resource != topic || f.partition != partition || m.copiedFacts[f]
	})
}

func (m *pairModel) moveKeptOffset(f fact, to int64) {
	_, step, _ := strings.Cut(m.other.facts[f], " from ")
	m.other.facts[f], m.keptAtCut[f] = offsetText(kadm.Offset{At: to, Metadata: step}), to
}

// restartKeptOffsets moves the groups that only the other site has to the start of a partition that
// is mirrored again from scratch, since nothing shows that they have read the new records.
func (m *pairModel) restartKeptOffsets(topic string, partition int32) {
	for _, f := range m.keptOffsets(topic, partition) {
		m.moveKeptOffset(f, m.live.topics[topic].logs[partition].start)
	}
}

// followTrim advances the kept offsets that are at the truncation offset to a new log start offset,
// below which their groups would be reset.
func (m *pairModel) followTrim(topic string, partition int32, start int64) {
	for _, f := range m.keptOffsets(topic, partition) {
		if at, ok := m.keptAtCut[f]; ok {
			m.moveKeptOffset(f, max(at, start))
		}
	}
}

// caughtUp returns what the other site holds once its mirror has caught up. It returns an error if
// that would remove a record which only the other site has, and which `recover` has not listed.
func (m *pairModel) caughtUp() (siteModel, error) {
	next := siteModel{maps.Clone(m.other.topics), maps.Clone(m.other.facts)}
	for _, name := range m.live.topicNames() {
		source, old := m.live.topics[name], m.other.topics[name]
		if err := unlistedLoss(name, source, old); err != nil {
			return next, err
		}
		if old == nil || old.birth != source.birth {
			next.deleteTopic(name)
			old = &modelTopic{}
		}
		t := *source
		t.modelSettings = old.following(source.modelSettings, m.ownRetention)
		for p, l := range source.logs {
			had := old.logs[p]
			t.logs[p] = modelLog{
				records: append(had.below(l.start), l.records...), keepsOlder: had.keepsOlder || m.ownRetention,
				missingBelow: had.missingBelow,
			}
			t.logs[p].drop(0, had.missingBelow)
		}
		next.topics[name] = &t
	}
	maps.DeleteFunc(next.facts, func(f fact, _ string) bool { return m.copiedFacts[f] })
	for f, value := range m.live.facts {
		if !m.revokedUnseen[f] {
			next.facts[f] = value
		}
	}
	return next, nil
}

func unlistedLoss(name string, source, old *modelTopic) error {
	if old == nil {
		return nil
	}
	for p, l := range source.logs {
		for _, r := range old.logs[p].records {
			if old.birth != source.birth {
				return fmt.Errorf("the live site has created %s again, but recover has not listed the record %s "+
					"of the old %[1]s-%[3]d", name, r, p)
			}
			if r.offset >= l.start && !r.in(l.records) {
				return fmt.Errorf("the record %s of %s-%d was never copied, but recover has not listed it", r, name, p)
			}
		}
	}
	return nil
}

// noteMirrored makes the result of caughtUp the state of the other site.
func (m *pairModel) noteMirrored(next siteModel) {
	m.other = next
	for _, t := range m.live.topics {
		m.copiedBirths[t.birth] = true
	}
	for f := range m.live.facts {
		m.copiedFacts[f] = true
	}
}

// emptiedByCutover returns a mirror partition from which a cutover would delete all records.
func (m *pairModel) emptiedByCutover() (partition string, found bool) {
	for _, name := range m.live.topicNames() {
		for p, l := range m.live.topics[name].logs {
			t := m.other.topics[name]
			if t != nil && l.start == l.end && !t.logs[p].keepsOlder && len(t.logs[p].readable()) > 0 {
				return fmt.Sprintf("%s-%d", name, p), true
			}
		}
	}
	return "", false
}

// hasEmptyPartition reports whether the live site has trimmed a partition up to its end. Unlike
// emptiedByCutover, it includes a mirror partition that has only markers and aborted records.
func (m *pairModel) hasEmptyPartition() bool {
	for _, t := range m.live.topics {
		if slices.ContainsFunc(t.logs[:], func(l modelLog) bool { return l.start == l.end }) {
			return true
		}
	}
	return false
}

// shortensRetention reports whether a cutover would give a mirror topic a shorter retention.
func (m *pairModel) shortensRetention() bool {
	for name, source := range m.live.topics {
		t := m.other.topics[name]
		if t != nil && source.retention < t.retention && t.followsRetention(source.modelSettings) {
			return true
		}
	}
	return false
}

// cutOver makes the other site the live one, with all that the live site has.
func (m *pairModel) cutOver(keepRecords bool) error {
	next, err := m.caughtUp()
	if err != nil {
		return err
	}
	m.noteMirrored(next)
	for name, source := range m.live.topics {
		t := next.topics[name]
		if t.followsRetention(source.modelSettings) && !m.ownRetention {
			t.takeRetention(source.modelSettings)
		}
		for p := range t.logs {
			if !keepRecords && !t.logs[p].keepsOlder {
				t.logs[p].drop(0, source.logs[p].start)
				m.followTrim(name, int32(p), source.logs[p].start)
			}
		}
	}
	m.live, m.other = m.other, m.live
	return nil
}

// failOver makes the other site the live one, with what it has now. It returns an error if the
// listing omits a transaction that is aborted, or reports that nothing is missing where something
// is.
func (m *pairModel) failOver(listed []listedLoss) error {
	for _, name := range m.other.topicNames() {
		if m.live.topics[name] != nil {
			m.other.topics[name].changed = map[string]bool{}
		}
		for p, l := range m.other.topics[name].logs {
			var row listedLoss
			for _, loss := range listed {
				if loss.Topic == name && int(loss.Partition) == p {
					row = loss
				}
			}
			first, open := l.firstOpen()
			if open && (len(row.Aborted) != 1 || row.Aborted[0].Start != first) {
				return fmt.Errorf("the failover aborts the transaction at offset %d of %s-%d, but lists %v",
					first, name, p, row.Aborted)
			}
			source := m.live.topics[name]
			if source != nil && source.logs[p].end > l.end && row.LagRecords != nil && *row.LagRecords == 0 {
				return fmt.Errorf("the failover lists a lag of 0 for %s-%d, which lacks the offsets from %d to %d",
					name, p, l.end, source.logs[p].end)
			}
		}
	}
	m.other.endTransaction(recordAborted)
	m.live, m.other = m.other, m.live
	return nil
}

// differences lists how the content that a client has read differs from what the site must hold.
func (m siteModel) differences(found siteContent) (wrong []string) {
	for _, name := range slices.Sorted(maps.Keys(found.topics)) {
		if m.topics[name] == nil {
			wrong = append(wrong, fmt.Sprintf("the topic %s exists, but should not", name))
		}
	}
	for _, name := range m.topicNames() {
		if t, exists := found.topics[name]; exists {
			wrong = append(wrong, m.topics[name].differences(name, t)...)
		} else {
			wrong = append(wrong, fmt.Sprintf("the topic %s is missing", name))
		}
	}
	for _, f := range sortedFacts(found.facts) {
		if _, wanted := m.facts[f]; !wanted {
			wrong = append(wrong, fmt.Sprintf("%s exists (%s), but should not", f, found.facts[f]))
		}
	}
	for _, f := range sortedFacts(m.facts) {
		if got, exists := found.facts[f]; !exists {
			wrong = append(wrong, fmt.Sprintf("%s is missing (%s)", f, m.facts[f]))
		} else if got != m.facts[f] {
			wrong = append(wrong, fmt.Sprintf("%s is %s, want %s", f, got, m.facts[f]))
		}
	}
	return wrong
}

func (t *modelTopic) differences(name string, found topicContent) (wrong []string) {
	wrong = t.modelSettings.differences(name, found)
	for p := range t.logs {
		for _, text := range t.logs[p].differences(found.logs[p], t.compacted) {
			wrong = append(wrong, fmt.Sprintf("%s-%d (offsets %d to %d) %s",
				name, p, found.logs[p].start, found.logs[p].end, text))
		}
	}
	return wrong
}

func (l *modelLog) differences(found logContent, compacted bool) (wrong []string) {
	stable, open := l.firstOpen()
	if !open {
		stable = found.end
	}
	if found.stable != stable {
		wrong = append(wrong, fmt.Sprintf("has its last stable offset at %d, want %d", found.stable, stable))
	}
	if n := len(l.records); n > 0 && l.records[n-1].offset >= found.end {
		wrong = append(wrong, fmt.Sprintf("ends before the record %s", l.records[n-1]))
	}
	want := l.readable()
	if extra := recordsNotIn(found.records, want); len(extra) > 0 {
		wrong = append(wrong, fmt.Sprintf("gives records that were removed, aborted or never copied: %v", extra))
	}
	if compacted {
		if got, want := lastValues(found.records), lastValues(want); !maps.Equal(got, want) {
			wrong = append(wrong, fmt.Sprintf("has the keys %v, want %v", got, want))
		}
	} else if missing := recordsNotIn(want, found.records); len(missing) > 0 {
		wrong = append(wrong, fmt.Sprintf("lacks the records %v", missing))
	}
	return wrong
}

func recordsNotIn(records, others []modelRecord) []modelRecord {
	return slices.DeleteFunc(slices.Clone(records), func(r modelRecord) bool { return r.in(others) })
}

func lastValues(records []modelRecord) map[string]string {
	values := map[string]string{}
	for _, r := range records {
		values[r.key] = r.value
	}
	maps.DeleteFunc(values, func(_, value string) bool { return value == "" })
	return values
}

// noteRead takes the ends of the logs and the leader epochs from content that has no differences.
func (m siteModel) noteRead(found siteContent) {
	for name, t := range m.topics {
		for p, read := range found.topics[name].logs {
			l := &t.logs[p]
			l.start, l.end = read.start, read.end
			for _, r := range read.records {
				i := slices.IndexFunc(l.records, func(o modelRecord) bool { return o.offset == r.offset })
				l.records[i].epoch = r.epoch
			}
		}
	}
}
