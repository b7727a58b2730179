package txn

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// MinIdleTime is how long after a write its producer and its transactional id are never dropped
	// early. Clients give up retrying within that time by default.
	MinIdleTime = 5 * time.Minute
	// SampleInterval is the least time between two calls of RecentWrites.Sample.
	SampleInterval = 5 * time.Second

	windowSamples = int(MinIdleTime / SampleInterval)
)

// Moment is a point in time by both measures that writes are dated in.
type Moment struct {
	Millis   int64  // this broker's clock, for the producers of its logs
	Revision uint64 // the index of the metadata log, for transactional ids
}

// RecentWrites tells which writes lie within the last MinIdleTime in which their partitions were served. A
// client cannot retry during an outage, so that time does not count.
//
// It counts samples and not the clock's time, so neither a step of the clock nor a paused process
// shortens the term. Nothing is known of the time before the first sample, so every write counts as
// recent during a broker's first minutes.
//
// The zero RecentWrites is ready. It is not safe for concurrent use.
type RecentWrites struct {
	samples []Moment // the last windowSamples+1, oldest first
	outages map[metadata.TxnPartition][]outage
	spans   []outage // those of all partitions, without repeats
}

// outage holds the writes that were recent when a partition ceased to be served.
type outage struct {
	from, to         Moment
	availableSamples int // samples since then in which the partition was served
}

// Sample notes that the cluster serves clients, except in some partitions. Do not call it while
// this broker cannot know that.
func (s *RecentWrites) Sample(now Moment, unavailable map[metadata.TxnPartition]bool) {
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

// since returns the moment from which on all writes are recent.
func (s *RecentWrites) since() Moment {
	if len(s.samples) <= windowSamples {
		return Moment{}
	}
	// The clock may have been set back.
	earliest := slices.MinFunc(s.samples, func(a, b Moment) int { return cmp.Compare(a.Millis, b.Millis) })
	return Moment{Millis: earliest.Millis, Revision: s.samples[0].Revision}
}

// RecentIn returns the test for the time of a producer's last write to a partition.
func (s *RecentWrites) RecentIn(at metadata.TxnPartition) func(wroteMs int64) bool {
	since := s.since().Millis
	for _, o := range s.outages[at] {
		since = min(since, o.from.Millis)
	}
	return func(wroteMs int64) bool { return wroteMs >= since }
}

// recentRevisions returns the test for the revision of a transactional id. The metadata does not
// say where an id has written, so every outage holds the ids that were recent when it began. It
// holds no later ones, so that one dead partition does not let all ids pile up.
func (s *RecentWrites) recentRevisions() func(revision uint64) bool {
	since := s.since().Revision
	return func(revision uint64) bool {
		return revision >= since || slices.ContainsFunc(s.spans, func(o outage) bool {
			return revision >= o.from.Revision && revision <= o.to.Revision
		})
	}
}
