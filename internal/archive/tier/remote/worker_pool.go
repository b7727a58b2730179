package remote

import (
	"context"
	"sync"

	"github.com/karstlog/karst/internal/util/tasks"
)

// workers runs jobs in order, on goroutines that exist only while there are jobs.
type workers struct {
	tasks            *tasks.Group
	limit, maxQueued int

	mu struct {
		sync.Mutex
		running int
		queue   []func(context.Context)
	}
}

func newWorkers(group *tasks.Group, limit, maxQueued int) *workers {
	return &workers{tasks: group, limit: limit, maxQueued: maxQueued}
}

// add runs or queues a job. It returns false if the queue is full or the task group has ended.
func (w *workers) add(job func(context.Context)) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.mu.running < w.limit:
		started := w.tasks.Go(func(ctx context.Context) {
			for ; job != nil; job = w.next() {
				job(ctx)
			}
		})
		if !started {
			return false
		}
		w.mu.running++
	case len(w.mu.queue) < w.maxQueued:
		w.mu.queue = append(w.mu.queue, job)
	default:
		return false
	}
	return true
}

// next takes the next job from the queue. If the queue is empty it returns nil, and the calling
// worker must end.
func (w *workers) next() func(context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.mu.queue) == 0 {
		w.mu.running, w.mu.queue = w.mu.running-1, nil
		return nil
	}
	job := w.mu.queue[0]
	w.mu.queue[0], w.mu.queue = nil, w.mu.queue[1:]
	return job
}

// hasSpare reports whether a quarter of the workers is free.
func (w *workers) hasSpare() bool { return w.jobs() < w.limit-w.limit/4 }

// jobs is the number of jobs that run or wait.
func (w *workers) jobs() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.running + len(w.mu.queue)
}
