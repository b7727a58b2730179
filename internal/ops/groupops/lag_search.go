package groupops

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/security/acl"
)

// fetchBytes limits how much one fetch of a search reads from a partition.
const fetchBytes = 512 << 10

// search is the state of the client's search for a group's next record in one partition. The
// timestamp of that record gives the time lag.
type search struct {
	log      ops.LogRange
	at       lag.Position
	read     int  // bytes
	unstable bool // the search reached the last stable offset without a result
	reread   bool // the search passed the last stable offset, so the record may be aborted
}

// newSearch returns a search from a committed offset. If earlier, which may be nil, is a search from
// the same offset whose result is still valid, the new search takes over that result.
func newSearch(committed int64, log ops.LogRange, earlier *search) *search {
	s := &search{log: log, at: lag.NewPosition(committed, log.Start, log.End)}
	if earlier != nil && earlier.isValidFor(log) {
		s.at.Next, s.read, s.reread = earlier.at.Next, earlier.read, earlier.reread
	}
	return s
}

// pending reports whether the search has neither a result nor reached its limit.
func (s *search) pending() bool {
	return s.at.NeedsNextRecordSearch() && s.read < lag.MaxNextRecordSearchBytes
}

// isValidFor reports whether the result is still valid for a log. New records matter only if the
// search ended at the log end or in an open transaction. A client cannot detect compaction, which
// can only make the cached lag too large.
func (s *search) isValidFor(log ops.LogRange) bool {
	next := s.at.Next
	if s.pending() || log.ID != s.log.ID || log.Epoch != s.log.Epoch || log.Start > next.Offset {
		return false
	}
	return log.End == s.log.End || log.End > s.log.End && next.Offset < s.log.End && !s.reread
}

// findNextRecords fetches the batches that each pending search needs. A search stays unfinished if
// the partition cannot be read.
func findNextRecords(ctx context.Context, c ops.Client, all map[offsetKey]*search) {
	topics := map[string]bool{}
	for p, s := range all {
		if s.pending() {
			topics[p.Topic] = true
		}
	}
	unreadable := ops.ForbiddenResources(ctx, c.Kafka, acl.Read, acl.Topic, slices.Collect(maps.Keys(topics))...)
	byLeader := map[int32][]*search{}
	for p, s := range all {
		if s.pending() && !unreadable[p.Topic] {
			byLeader[s.log.Leader] = append(byLeader[s.log.Leader], s)
		}
	}
	for _, searches := range byLeader {
		// Only a read_committed fetch lists the aborted transactions, but it stops at an open one.
		r := logread.Reader{Send: logread.TransportWithRetries(c.Kafka), MaxBytes: fetchBytes, Wait: 100 * time.Millisecond}
		r.Committed = true
		if runSearches(ctx, r, searches) {
			r.Committed = false
			searches = slices.DeleteFunc(searches, func(s *search) bool { return !s.unstable })
			for _, s := range searches {
				s.reread = true
			}
			runSearches(ctx, r, searches)
		}
	}
}

// runSearches fetches from one leader until no search makes progress. It reports whether the leader
// has responded.
func runSearches(ctx context.Context, r logread.Reader, all []*search) bool {
	// A fetch can name a partition only once, so groups at different offsets of one partition need
	// several rounds of fetches.
	rounds, seen := map[int][]*search{}, map[ops.TopicPartition]int{}
	slices.SortFunc(all, func(a, b *search) int { return a.log.Compare(b.log.TopicPartition) })
	for _, s := range all {
		round := seen[s.log.TopicPartition]
		rounds[round], seen[s.log.TopicPartition] = append(rounds[round], s), round+1
	}
	var again []*search
	for _, round := range rounds {
		for chunk := range slices.Chunk(round, 64) {
			var positions []logread.FetchPosition
			for _, s := range chunk {
				positions = append(positions, logread.PositionAt(s.log, s.at.Next.Offset))
			}
			responses, err := r.FetchAll(ctx, positions)
			if err != nil {
				return false
			}
			for i, f := range responses {
				if f != nil && f.ErrorCode == 0 && chunk[i].scan(f) {
					again = append(again, chunk[i])
				}
			}
		}
	}
	return len(again) == 0 || runSearches(ctx, r, again)
}

// scan reports whether the search needs another fetch.
func (s *search) scan(f *logread.FetchResult) bool {
	filter := logread.AbortedTxnFilter(f)
	further := s.at.ScanForNextRecord(f.RecordBatches, filter.Aborted)
	s.read += len(f.RecordBatches)
	s.unstable = s.at.NeedsNextRecordSearch() && s.at.Next.Offset >= f.LastStableOffset
	return further && s.pending()
}
