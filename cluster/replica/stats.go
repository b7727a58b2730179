package replica

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// TopicStats is the state of a topic on this broker. Brokers send it to each other in gob encoding,
// so its fields must not be renamed.
type TopicStats struct {
	Traffic
	MinISR int        // min.insync.replicas, or 0 if unset
	Logs   []LogStats // ordered by partition; offline replicas are left out
}

// Traffic counts the client traffic of a topic since this broker opened it.
type Traffic struct {
	BytesIn, BytesOut, RecordsIn int64
	Appends, Reads               int64
}

// LogStats is the state of one replica.
type LogStats struct {
	Index int32
	// Leads reports whether this is a confirmed leader whose high watermark may be shown to clients.
	Leads                                   bool
	Start, Stable, HighWatermark, End, Size int64
	// ThrottledBelow is the offset below which karst.replay.bytes.per.second is slowing consumers
	// down.
	ThrottledBelow int64
	LastEpoch      int32 // the leader epoch of the last record
}

// Stats reads a topic's counters without touching a disk. It returns false if this broker has no replica of the topic.
func Stats(s *Set, id uuid.UUID) (TopicStats, bool) {
	t, ok := s.byID.get(id)
	if !ok {
		return TopicStats{}, false
	}
	slots := *t.slots.Load()
	stats := TopicStats{
		Traffic: Traffic{t.bytesIn.Load(), t.bytesOut.Load(), t.recordsIn.Load(), t.appends.Load(), t.reads.Load()},
		MinISR:  int(t.settings.Load().Topic.Replication.MinInsyncReplicas),
		Logs:    make([]LogStats, 0, len(slots)),
	}
	for _, slot := range slots {
		stats.Logs = appendStats(stats.Logs, slot.Load())
	}
	return stats, true
}

// LogBytes is the size of all replicas on this broker's disks, without the offline ones.
func LogBytes(s *Set) (bytes int64) {
	for t := range s.byID.all() {
		for _, slot := range *t.slots.Load() {
			if p := slot.Load(); p != nil && p.log != nil && p.role.Load().err == nil {
				bytes += p.log.Size()
			}
		}
	}
	return bytes
}

// LeaderStats returns the LogStats of those partitions of a topic whose metadata names this broker
// as the leader.
func LeaderStats(s *Set, meta *metadata.Topic) (logs []LogStats) {
	if t, ok := s.byID.get(meta.ID); ok {
		for i := range meta.Partitions {
			if meta.Partitions[i].Leader == s.self {
				logs = appendStats(logs, t.partition(int32(i)))
			}
		}
	}
	return logs
}

// LogStart returns the log start of this broker's replica, if it has one. It takes no lock.
func LogStart(s *Set, topic uuid.UUID, partition int32) (int64, bool) {
	if t, ok := s.byID.get(topic); ok {
		if p := t.partition(partition); p != nil && p.log != nil {
			return p.log.Start(), true
		}
	}
	return 0, false
}

func appendStats(logs []LogStats, p *Partition) []LogStats {
	if p == nil || p.log == nil {
		return logs
	}
	r := p.role.Load()
	if r.err != nil {
		return logs
	}
	l := LogStats{
		Index: p.index, Start: p.log.Start(), Stable: p.log.StableOffset(), HighWatermark: p.log.HighWatermark(),
		End: p.log.End(), Size: p.log.Size(), ThrottledBelow: p.throttledBelow(), LastEpoch: p.log.LastEpoch(),
	}
	l.Leads = r.leads && l.HighWatermark >= r.epochStart && p.IsLeadershipConfirmed()
	return append(logs, l)
}

// throttledFor is how long a consumer counts as throttled after its last delayed fetch.
const throttledFor = 5 * time.Second

// throttledRead is the highest offset at which karst.replay.bytes.per.second has recently slowed a
// consumer. A fetch does not identify its consumer group. But any group at that offset or below has
// records to read that are at least as old, so the limit applies to it too.
type throttledRead struct {
	offset int64
	at     time.Time
}

// RecordThrottledFetch records that karst.replay.bytes.per.second holds back a fetch from an
// offset.
func (p *Partition) RecordThrottledFetch(offset int64) {
	last, now := p.diagnostics.throttledRead.Load(), p.env.mono()
	if last == nil || offset >= last.offset || now.Sub(last.at) > throttledFor/2 {
		p.diagnostics.throttledRead.Store(&throttledRead{offset, now})
	}
}

// throttledBelow returns the offset below which consumers are being throttled, or 0 if none is.
func (p *Partition) throttledBelow() int64 {
	if last := p.diagnostics.throttledRead.Load(); last != nil && p.env.mono().Sub(last.at) < throttledFor {
		return last.offset + 1
	}
	return 0
}
