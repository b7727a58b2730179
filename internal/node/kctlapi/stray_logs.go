package kctlapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// sortedStrays returns the stray logs, ordered by topic, reason and partition.
func (h *Handlers) sortedStrays() []replica.StrayLog {
	return slices.SortedFunc(slices.Values(h.o.Set.StrayLogs()), func(a, b replica.StrayLog) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Partition, b.Partition))
	})
}

// isProtected reports whether a stray log never expires. Pruning deletes such a log only with
// --kept.
func isProtected(s replica.StrayLog) bool { return s.HasKeepFile || s.RebuildIndex > 0 }

func (h *Handlers) sumStrays() (sums []kctlmsg.StrayLogSummary) {
	for _, s := range h.sortedStrays() {
		left := s.ExpiresIn.Milliseconds()
		if n := len(sums); n == 0 || sums[n-1].Topic != s.Topic || sums[n-1].Reason != s.Reason {
			sums = append(sums, kctlmsg.StrayLogSummary{
				Topic: s.Topic, Reason: s.Reason, Kept: isProtected(s), ExpiresInMs: left, Path: absolute(s.Path),
				UntilRebuilt: isProtected(s) && !s.HasKeepFile,
			})
		}
		sum := &sums[len(sums)-1]
		sum.Partitions, sum.Bytes = append(sum.Partitions, s.Partition), sum.Bytes+s.Bytes
		sum.Paths, sum.ExpiresInMs = append(sum.Paths, absolute(s.Path)), min(sum.ExpiresInMs, left)
	}
	return sums
}

// pruneStrayLogs deletes stray logs. It deletes only paths that it lists itself, so a request
// cannot name any other path. A path that is no longer a stray log is not an error.
func (h *Handlers) pruneStrayLogs(_ context.Context, q kctlmsg.PruneStrayLogsRequest) (a kctlmsg.PruneStrayLogsResponse) {
	for _, s := range h.sortedStrays() {
		var err error
		switch {
		case len(q.Paths) == 0:
		case !slices.Contains(q.Paths, s.Path):
			continue
		case isProtected(s) && !q.Kept:
			err = fmt.Errorf("deleting %s requires --kept, because %s", s.Path, s.Reason)
		default:
			err = h.o.Dirs.DeleteStrayLog(s.StrayLog, "kctl broker prune")
		}
		if err != nil {
			a.Failure = broker.ToKctlFailure(err)
			return a
		}
		a.Strays = append(a.Strays, kctlmsg.StrayLog{
			Path: s.Path, Topic: s.Topic, Partition: s.Partition, Bytes: s.Bytes, Reason: s.Reason, Kept: isProtected(s),
		})
	}
	return a
}
