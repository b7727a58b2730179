package txn

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// LiveFor is how long after a write its producer and its transactional id are never dropped
	// early. Clients give up retrying within that time by default.
	LiveFor = 5 * time.Minute
	// SampleInterval is the least time between two calls of Served.Sample.
	SampleInterval = 5 * time.Second

	liveSamples = int(LiveFor / SampleInterval)
)

// Moment is a point in time by both measures that writes are dated in.
type Moment struct {
	Millis   int64  // this broker's clock, for the producers of its logs
	Revision uint64 // the index of the metadata log, for transactional ids
}

// Served tells which writes lie within the last LiveFor in which their partitions were served. A
// client cannot retry during an outage, so that time does not count.
//
// It counts samples and not the clock's time, so neither a step of the clock nor a paused process
// shortens the term. Nothing is known of the time before the first sample, so every write counts as
// recent during a broker's first minutes.
//
// The zero Served is ready. It is not safe for concurrent use.
type Served struct {
	samples []Moment // the last liveSamples+1, oldest first
	outages map[metadata.TxnPartition][]outage
	spans   []outage // those of all partitions, without repeats
}

// outage holds the writes that were recent when a partition ceased to be served.
type outage struct {
	from, to Moment
	served   int // samples since then in which the partition was served
}

// Sample notes that the cluster serves clients, except in some partitions. Do not call it while
// this broker cannot know that.
func (s *Served) Sample(now Moment, unserved map[metadata.TxnPartition]bool) {
	if s.outages == nil {
		s.outages = map[metadata.TxnPartition][]outage{}
	}
	for at := range unserved {
		if list := s.outages[at]; len(list) == 0 || list[len(list)-1].served > 0 {
			s.outages[at] = append(list, outage{from: s.since(), to: now})
		}
	}
	spans := map[outage]bool{}
	for at, list := range s.outages {
		for i := range list {
			spans[outage{from: list[i].from, to: list[i].to}] = true
			if !unserved[at] {
				list[i].served++
			}
		}
		s.outages[at] = slices.DeleteFunc(list, func(o outage) bool { return o.served > liveSamples })
	}
	maps.DeleteFunc(s.outages, func(_ metadata.TxnPartition, list []outage) bool { return len(list) == 0 })
	s.spans = slices.Collect(maps.Keys(spans))
	s.samples = append(s.samples[max(0, len(s.samples)-liveSamples):], now)
}

// since returns the moment from which on all writes are recent.
func (s *Served) since() Moment {
	if len(s.samples) <= liveSamples {
		return Moment{}
	}
	// The clock may have been set back.
	earliest := slices.MinFunc(s.samples, func(a, b Moment) int { return cmp.Compare(a.Millis, b.Millis) })
	return Moment{Millis: earliest.Millis, Revision: s.samples[0].Revision}
}

// RecentIn returns the test for the time of a producer's last write to a partition.
func (s *Served) RecentIn(at metadata.TxnPartition) func(wroteMs int64) bool {
	since := s.since().Millis
	for _, o := range s.outages[at] {
		since = min(since, o.from.Millis)
	}
	return func(wroteMs int64) bool { return wroteMs >= since }
}

// recentRevisions returns the test for the revision of a transactional id. The metadata does not
// say where an id has written, so every outage holds the ids that were recent when it began. It
// holds no later ones, so that one dead partition does not let all ids pile up.
func (s *Served) recentRevisions() func(revision uint64) bool {
	since := s.since().Revision
	return func(revision uint64) bool {
		return revision >= since || slices.ContainsFunc(s.spans, func(o outage) bool {
			return revision >= o.from.Revision && revision <= o.to.Revision
		})
	}
}
