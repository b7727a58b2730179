package fetcher

import (
	"context"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// releaseCompaction lets this broker's replicas compact what mirror.Settings.MayCompact allows,
// until ctx ends. Each replica compacts independently, so followers query the source too. It
// records the log end offsets one refresh interval before it queries the source, because a new
// setting takes a moment to reach every source broker. Compaction of a mirror topic can therefore
// be delayed by two intervals, which is 20 seconds by default.
func (s *source) releaseCompaction(ctx context.Context) {
	work := taskhealth.Task{
		Kind: taskhealth.KindMirrors, Name: "mirror " + s.name + ", while reading the source's compaction settings",
		Owner: taskhealth.OwnerFromContext(ctx), Grace: taskhealth.FailoverGrace,
	}
	for held := s.heldCompactions(); timeutil.Sleep(ctx.Done(), s.settings.Refresh); held = s.heldCompactions() {
		cleanup, err := readCleanup(ctx, s.endsClient, slices.Collect(maps.Keys(held)))
		s.set.o.Failures.Report(work, err)
		for topic, replicas := range held {
			for _, h := range replicas {
				if s.filters.MayCompact(cleanup[topic], h.MinLag) {
					h.Release()
				}
			}
		}
	}
}

// heldCompactions returns, by topic, the replicas with records that they may not compact yet.
func (s *source) heldCompactions() map[string][]replica.CompactionHold {
	s.mu.Lock()
	topics := slices.Collect(maps.Values(s.mu.topics))
	s.mu.Unlock()
	held := map[string][]replica.CompactionHold{}
	for _, t := range topics {
		v := t.view.Load()
		for _, p := range s.set.compactedReplicas(v.local) {
			if h, ok := replica.AsIngester(p).CompactionHold(); ok && v.fetches {
				held[v.local.Name] = append(held[v.local.Name], h)
			}
		}
	}
	return held
}

// compactedReplicas returns this broker's replicas of a topic, if that is compacted.
func (s *Set) compactedReplicas(t *metadata.Topic) (all []*replica.Partition) {
	for i := range t.Partitions {
		if p, err := s.o.Replicas.ByID(t.ID, int32(i)); err == nil {
			if !p.Settings().Log.Compact {
				return nil
			}
			all = append(all, p)
		}
	}
	return all
}
