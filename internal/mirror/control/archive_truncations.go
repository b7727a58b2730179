package control

import (
	"context"
	"maps"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/tasks"
)

// parallelTruncations bounds the memory of the truncations, each of which holds a few MiB.
const parallelTruncations = 8

// truncations writes the truncated archives that recoveries need. That can take longer than a
// request is allowed to, so it runs in the background, and a retried request finds the results.
// Nothing changes until a recovery commits them.
type truncations struct {
	write func(context.Context, *metadata.Image, mirror.ArchiveTruncation) (metadata.ArchivePointer, error)
	tasks *tasks.Group
	slots tasks.Semaphore
	mu    struct {
		sync.Mutex
		jobs map[mirror.ArchiveTruncation]*truncation
	}
}

type truncation struct {
	done   chan struct{}
	result mirror.ArchiveTruncationResult // valid once done is closed
}

// await adds the results of the wanted truncations to results. It fails only if ctx ends first.
func (ts *truncations) await(ctx context.Context, im *metadata.Image, wanted []mirror.ArchiveTruncation,
	results map[mirror.ArchiveTruncation]mirror.ArchiveTruncationResult,
) error {
	for i, j := range ts.start(im, wanted) {
		select {
		case <-j.done:
			results[wanted[i]] = j.result
		case <-ctx.Done():
			return rejected("nothing has been removed yet, because the broker is still preparing to truncate the " +
				"records in the object store; run the command again")
		}
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	maps.DeleteFunc(ts.mu.jobs, func(t mirror.ArchiveTruncation, _ *truncation) bool { return results[t].Err != nil })
	return nil
}

// start returns a job for each truncation. It forgets the jobs whose archive has changed.
func (ts *truncations) start(im *metadata.Image, wanted []mirror.ArchiveTruncation) (jobs []*truncation) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	maps.DeleteFunc(ts.mu.jobs, func(t mirror.ArchiveTruncation, _ *truncation) bool {
		return t.Archive != metadata.ArchivesOf(im).Pointer(t.Topic, t.Partition)
	})
	for _, t := range wanted {
		if ts.mu.jobs[t] == nil {
			j := &truncation{done: make(chan struct{})}
			ts.mu.jobs[t] = j
			ts.tasks.Go(func(ctx context.Context) { // if the broker is stopping, the request ends too
				defer close(j.done)
				if j.result.Err = ts.slots.Acquire(ctx); j.result.Err == nil {
					defer ts.slots.Release()
					j.result.Pointer, j.result.Err = ts.write(ctx, im, t)
				}
			})
		}
		jobs = append(jobs, ts.mu.jobs[t])
	}
	return jobs
}
