package txn

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// MinIdleBeforeEviction is how long after a write its producer and its transactional id are
	// protected from eviction. By default, clients stop retrying within that time.
	MinIdleBeforeEviction = 5 * time.Minute
	// AvailabilitySampleInterval is the minimum time between two calls of
	// RecentWrites.RecordAvailability.
	AvailabilitySampleInterval = 5 * time.Second

	windowSamples = int(MinIdleBeforeEviction / AvailabilitySampleInterval)
)

// TimeAndIndex is a point in time, both as a wall-clock time and as an index of the metadata log.
type TimeAndIndex struct {
	Millis   int64  // this broker's clock, for the producers of its logs
	Revision uint64 // the index of the metadata log, for transactional ids
}

// RecentWrites determines which writes are too recent for their producer or transactional id to be
// evicted. A write is recent until its partition has been available for MinIdleBeforeEviction since
// the write. A client cannot retry during an outage, so that time does not count.
//
// It counts samples instead of clock time, so neither a clock jump nor a suspended process shortens
// the period. Nothing is known about the time before the first sample, so every write counts as
// recent during a broker's first minutes.
//
// The zero value is ready to use. It is not safe for concurrent use.
type RecentWrites struct {
	samples []TimeAndIndex // the last windowSamples+1, oldest first
	outages map[metadata.TxnPartition][]outage
	spans   []outage // the outages of all partitions, without duplicates
}

// outage is the time range of the writes that were recent when a partition became unavailable.
type outage struct {
	from, to         TimeAndIndex
	availableSamples int // samples since then in which the partition was available
}

// RecordAvailability records that the cluster is available to clients, except for the given
// partitions. Do not call it while this broker cannot know that.
func (s *RecentWrites) RecordAvailability(now TimeAndIndex, unavailable map[metadata.TxnPartition]bool) {
	if s.outages == nil {
		s.outages = map[metadata.TxnPartition][]outage{}
	}
	for at := range unavailable {
		if list := s.outages[at]; len(list) == 0 || list[len(list)-1].availableSamples > 0 {
			s.outages[at] = append(list, outage{from: s.since(), to: now})
		}
	}
	spans := map[outage]bool{}
	for at, list := range s.outages {
		for i := range list {
			spans[outage{from: list[i].from, to: list[i].to}] = true
			if !unavailable[at] {
				list[i].availableSamples++
			}
		}
		s.outages[at] = slices.DeleteFunc(list, func(o outage) bool { return o.availableSamples > windowSamples })
	}
	maps.DeleteFunc(s.outages, func(_ metadata.TxnPartition, list []outage) bool { return len(list) == 0 })
	s.spans = slices.Collect(maps.Keys(spans))
	s.samples = append(s.samples[max(0, len(s.samples)-windowSamples):], now)
}

// since returns the start of the window in which all writes count as recent.
func (s *RecentWrites) since() TimeAndIndex {
	if len(s.samples) <= windowSamples {
		return TimeAndIndex{}
	}
	// The clock may have been set back.
	earliest := slices.MinFunc(s.samples, func(a, b TimeAndIndex) int { return cmp.Compare(a.Millis, b.Millis) })
	return TimeAndIndex{Millis: earliest.Millis, Revision: s.samples[0].Revision}
}

// IsRecentFunc returns a predicate that reports whether a producer's last write to the partition,
// at the given time, is recent.
func (s *RecentWrites) IsRecentFunc(at metadata.TxnPartition) func(wroteMs int64) bool {
	since := s.since().Millis
	for _, o := range s.outages[at] {
		since = min(since, o.from.Millis)
	}
	return func(wroteMs int64) bool { return wroteMs >= since }
}

// recentRevisions returns a predicate that reports whether a transactional id with the given
// revision was used recently. The metadata does not record which partitions an id has written to,
// so every outage protects all ids that were recent when it began. It protects no later ids, so
// that one offline partition does not block all eviction.
func (s *RecentWrites) recentRevisions() func(revision uint64) bool {
	since := s.since().Revision
	return func(revision uint64) bool {
		return revision >= since || slices.ContainsFunc(s.spans, func(o outage) bool {
			return revision >= o.from.Revision && revision <= o.to.Revision
		})
	}
}
