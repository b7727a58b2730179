package mirror

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// BrokerReports is what the brokers have reported about a mirror: the state that is not in the
// image.
type BrokerReports struct {
	Progress ProgressMap
	// Synced has, for each partition, the offset up to which all in-sync replicas have synced the
	// log to disk. It is reported during a cutover or together with OpenTxns, and is -1 otherwise.
	Synced   map[TopicPartition]int64
	OpenTxns map[TopicPartition][]kctlmsg.OpenTxn // open transactions, if they were asked for
	// PollerReport is nil if the controller did not respond, or has not begun to poll.
	PollerReport *PollerReport
	Stale        bool // see kctlmsg.DescribeMirrorsRequest.WithinMs
}

// PollerReport is what the controller's poller has observed at the source.
type PollerReport struct {
	SourceError   string
	PolledMs      int64 // milliseconds since the last poll that succeeded; -1 if none has
	Extras        kctlmsg.MirrorMetadata
	OffsetsDue    bool // see PendingOffsetSyncs
	OffsetsCapped bool // see WouldCapGroupOffsets
	Waiting       []kctlmsg.MirrorNote
	// LateWrites has, by topic, the number of offsets that the source has gained since the cutover.
	// It also has an entry for each topic that was created at the source since then.
	LateWrites map[string]int64
}

// StatusOptions control what Status reports about a mirror.
type StatusOptions struct {
	Delay      time.Duration // karst.mirror.delete.delay.ms
	Partitions bool          // list every partition, not only those with an error
}

var stateNames = [...]string{
	metadata.MirrorStateMirroring: kctlmsg.MirrorStateMirroring, metadata.MirrorStatePaused: kctlmsg.MirrorStatePaused,
	metadata.MirrorStateStopping: kctlmsg.MirrorStateStopping, metadata.MirrorStateStopped: kctlmsg.MirrorStateStopped,
	metadata.MirrorStateRollingBack: kctlmsg.MirrorStateFailingBack, metadata.MirrorStateRolledBack: kctlmsg.MirrorStateFailedBack,
}

// Status builds a mirror's status from the image and the brokers' reports. The caller adds the
// mirror's settings and this cluster's address.
func Status(im *metadata.Image, m *metadata.Mirror, g BrokerReports, o StatusOptions) kctlmsg.Mirror {
	s := kctlmsg.Mirror{
		Name: m.Name, State: stateNames[m.State], SourceID: m.SourceID, PolledMs: -1, Topics: []kctlmsg.MirrorTopic{},
		Restored: wasRestored(im), Stale: g.Stale,
	}
	found := cmp.Or(g.PollerReport, &PollerReport{PolledMs: -1})
	s.SourceError, s.PolledMs, s.Waiting = found.SourceError, found.PolledMs, found.Waiting
	s.MirrorMetadata, s.OffsetsDue = found.Extras, found.OffsetsDue || found.OffsetsCapped && !WouldCapGroupOffsets(im, m, g.Progress)
	for _, name := range slices.Sorted(maps.Keys(found.LateWrites)) {
		if _, known := m.Topic(name); !known {
			s.LateTopics = append(s.LateTopics, name)
		}
	}
	s.BroadACLs = ACLsBeyondScope(im, m)
	states := map[string]int{}
	settings, _ := ParseSettings(m.Settings) // the settings were validated before they were stored
	for mt := range m.Topics() {
		t := topicStatus(im, m, mt, g, o)
		t.LateRecords = found.LateWrites[mt.Name]
		if t.LateRecords > 0 && settings.SelectsTopic(mt.Name) {
			s.OutdatedTopics++
		}
		t.Unselected = mt.State == metadata.MirrorStatePaused && !settings.SelectsTopic(mt.Name)
		s.Topics = append(s.Topics, t)
		addLag(&s.MirrorLag, t.MirrorLag)
		states[t.State]++
	}
	for _, state := range []string{kctlmsg.MirrorStateFailingBack, kctlmsg.MirrorStateStopping, kctlmsg.MirrorStateFailed} {
		if states[state] > 0 {
			s.State = state
		}
	}
	if n := states[kctlmsg.MirrorStateFailedBack]; n > 0 && n == len(s.Topics) {
		s.State = kctlmsg.MirrorStateFailedBack
	}
	if m.State.IsFetching() && len(s.SkippedNotesOfKind(kctlmsg.MirrorNoteTopicNotMirrored)) > 0 {
		s.State = kctlmsg.MirrorStateFailed
		addLag(&s.MirrorLag, unknownLag)
	}
	markStale(&s)
	if s.LeftMs == 0 && len(CatchUpBlockers(s, 0)) > 0 {
		s.LeftMs = -1
	}
	return s
}

// markStale prevents a mirror from appearing caught up while its source does not respond to the
// controller or to a leader. The local leaders know only the end offsets that the source last
// reported, so a lag of 0 becomes "unknown". markStale runs after the lags have been summed, so
// that a positive sum remains a number, which is a lower bound.
func markStale(s *kctlmsg.Mirror) {
	mark := func(l *kctlmsg.MirrorLag, fetchFails bool) {
		age := s.PolledMs
		switch {
		case l.LagRecords < 0:
			return
		case l.LagRecords == 0 && l.LagMs > 0: // a leader has had no response for sourceSilenceTimeout
			age = l.LagMs
		case s.SourceError != "":
		case l.LagRecords == 0 && fetchFails:
			age = -1
		default:
			return
		}
		l.Last = &kctlmsg.LastKnownMirrorLag{Records: l.LagRecords, AgeMs: age}
		l.RecordsPerSecond, l.BytesPerSecond, l.LeftMs = 0, 0, -1
		if l.LagRecords == 0 {
			l.LagRecords, l.LagMs = -1, age
		}
	}
	anyFails := false
	for i := range s.Topics {
		t := &s.Topics[i]
		if t.MirroringEnded() || t.Deleted {
			continue
		}
		fails := false
		for j := range t.Partitions {
			p := &t.Partitions[j]
			mark(&p.MirrorLag, p.Error != "")
			fails = fails || p.Error != ""
		}
		mark(&t.MirrorLag, fails)
		anyFails = anyFails || fails
	}
	if s.IsMirroring() {
		mark(&s.MirrorLag, anyFails)
	}
}

func topicStatus(im *metadata.Image, m *metadata.Mirror, mt *metadata.MirrorTopic, g BrokerReports, o StatusOptions,
) kctlmsg.MirrorTopic {
	t := kctlmsg.MirrorTopic{
		Name: mt.Name, ID: mt.ID.String(), State: stateNames[mt.State], Pending: pendingDeletions(mt, g, o.Delay),
		Frozen:               mt.Frozen && mt.Ends != nil, // a cutover completes only once the freeze is visible
		MaxBytesBeforeFreeze: mt.UnfreezeTo, EndedAtMs: mt.EndedMillis, Ends: mt.Ends, AdoptedAtMs: mt.Adopted.Millis,
	}
	if !mt.SourceID.IsZero() {
		t.SourceID = mt.SourceID.String()
	}
	local, exists := im.TopicByID(mt.ID)
	if t.Deleted = !exists; t.Deleted {
		if mt.State.IsFetching() {
			t.MirrorLag = unknownLag
		}
		return t
	}
	t.PartitionCount = len(local.Partitions)
	for i := range local.Partitions {
		p := partitionStatus(mt, TopicPartition{mt.Name, int32(i)}, g)
		p.Leader = int32(local.Partitions[i].Leader)
		if now := local.Partitions[i].Ingest; mt.State.MirroringEnded() && now.Ending() && now.Owner == OwnerName(m.Name) {
			p.State = kctlmsg.MirrorStateStopping
		}
		if p.State != stateNames[mt.State] {
			t.State = p.State
		}
		addLag(&t.MirrorLag, p.MirrorLag)
		if o.Partitions || p.Error != "" || p.Missed > 0 {
			t.Partitions = append(t.Partitions, p)
		}
	}
	return t
}

var unknownLag = kctlmsg.MirrorLag{LagRecords: -1, LagMs: -1, LeftMs: -1}

func partitionStatus(mt *metadata.MirrorTopic, at TopicPartition, g BrokerReports) kctlmsg.MirrorPartition {
	record := mt.Partition(at.Partition)
	s := kctlmsg.MirrorPartition{
		Partition: at.Partition, State: stateNames[mt.State], Start: -1, HighWatermark: -1, SourceEnd: -1,
		Missed: record.Missed, OpenTxns: len(g.OpenTxns[at]),
	}
	if mt.State.MirroringEnded() {
		if int(at.Partition) < len(mt.Ends) {
			s.SourceEnd = mt.Ends[at.Partition]
		}
		return s
	}
	s.MirrorLag = unknownLag
	if p, reported := g.Progress[at]; reported {
		s.Start, s.HighWatermark, s.Error, s.Missed = p.Start, p.HighWatermark, p.Problem, max(s.Missed, p.Missed)
		if p.Known && mt.State.IsFetching() && !hasFailed(record) { // otherwise the last known lag is stale
			s.SourceEnd, s.MirrorLag = p.SourceEnd, p.statusLag()
		}
		s.Records = p.HighWatermark - p.Start
	}
	if hasFailed(record) {
		s.State, s.Error = kctlmsg.MirrorStateFailed, record.Reason
	} else if g.Progress[at].KeysUnchecked || StaleKeyRiskOf(record).Unchecked {
		s.UncheckedPartitions = 1
	}
	return s
}

func (p Progress) statusLag() kctlmsg.MirrorLag {
	lag := kctlmsg.MirrorLag{
		LagRecords: p.LagRecords, LagMs: p.Lag.Milliseconds(),
		RecordsPerSecond: p.RecordsPerSecond, BytesPerSecond: p.BytesPerSecond,
	}
	if p.Lag < 0 {
		lag.LagMs = -1
	}
	lag.LeftMs = timeLeft(lag)
	return lag
}

// addLag adds the lag of a partition or topic to a sum. The sum is unknown (-1) if any part is.
func addLag(sum *kctlmsg.MirrorLag, part kctlmsg.MirrorLag) {
	if sum.LagRecords < 0 || part.LagRecords < 0 {
		sum.LagRecords = -1
	} else {
		sum.LagRecords += part.LagRecords
	}
	if sum.LagMs < 0 || part.LagMs < 0 {
		sum.LagMs = -1
	} else {
		sum.LagMs = max(sum.LagMs, part.LagMs)
	}
	sum.Records += part.Records
	sum.UncheckedPartitions += part.UncheckedPartitions
	sum.RecordsPerSecond += part.RecordsPerSecond
	sum.BytesPerSecond += part.BytesPerSecond
	sum.LeftMs = timeLeft(*sum)
}

// timeLeft returns the milliseconds that catching up takes at the present rate; -1 if unknown.
func timeLeft(lag kctlmsg.MirrorLag) int64 {
	switch {
	case lag.LagRecords == 0:
		return 0
	case lag.LagRecords < 0 || lag.RecordsPerSecond < 1:
		return -1
	}
	return int64(1000 * float64(lag.LagRecords) / lag.RecordsPerSecond)
}

// pendingDeletions lists a topic's settings and log starts that are waiting for the delete delay.
func pendingDeletions(mt *metadata.MirrorTopic, g BrokerReports, delay time.Duration) (pending []kctlmsg.MirrorPendingDeletion) {
	for _, p := range mt.Pending {
		pending = append(pending, kctlmsg.MirrorPendingDeletion{
			Setting: p.Name, Value: config.ParseStoredValue(p.Value).Value, Partition: -1,
			DueAtMs: p.SeenMillis + delay.Milliseconds(),
		})
	}
	for _, p := range mt.Partitions {
		if p.PendingStart > 0 && !hasFailed(p) {
			pending = append(pending, kctlmsg.MirrorPendingDeletion{
				Partition: p.Partition, Start: p.PendingStart, DueAtMs: p.PendingSinceMillis + delay.Milliseconds(),
			})
			if reported := g.Progress[TopicPartition{mt.Name, p.Partition}]; reported.Epoch != 0 {
				pending[len(pending)-1].Unexpired = reported.Unexpired
			}
		}
	}
	return pending
}

// PendingTrims returns a topic's pending log start offsets that may result from a mistake. It omits
// those caused by retention or by Kafka Streams, which both advance the log start continuously.
func PendingTrims(t kctlmsg.MirrorTopic) []kctlmsg.MirrorPendingDeletion {
	return slices.DeleteFunc(slices.Clone(t.Pending), func(p kctlmsg.MirrorPendingDeletion) bool {
		return p.Unexpired == 0 || IsRepartitionTopic(t.Name)
	})
}

// FailoverLosses lists what a failover would lose in each partition that is still being mirrored:
// the last known lag, the open transactions, which are aborted, and the reason why the partition
// has failed or may have stale keys.
func (t TopicSelection) FailoverLosses(g BrokerReports) (losses []kctlmsg.MirrorLoss) {
	for _, mt := range t.topicsNotEnded() {
		local, exists := t.Image.TopicByID(mt.ID)
		for i := 0; exists && i < len(local.Partitions); i++ {
			at := TopicPartition{mt.Name, int32(i)}
			loss := kctlmsg.MirrorLoss{Topic: mt.Name, Partition: at.Partition, LagRecords: -1}
			if p := g.Progress[at]; p.Known {
				loss.LagRecords = p.LagRecords
			}
			loss.Reason = mt.Partition(at.Partition).Reason
			loss.Aborted = slices.Clone(g.OpenTxns[at])
			losses = append(losses, loss)
		}
	}
	return losses
}
