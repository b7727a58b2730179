package restore

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Starting a restore may take longer than a request may: a takeover waits for the owner's
// heartbeat, and a slow store needs seconds for each listing. If each retry began from scratch, the
// restore would never start. So the work runs in the background, and a repeated request waits for
// the same work. Work that no client waits for is cancelled, so that an interrupted command does
// not start a restore much later.

const (
	responseWait = kctlmsg.WorkerTimeout / 4
	abandonAfter = kctlmsg.WorkerTimeout
)

// pendingStart is the work on one request. plan and err are valid once done is closed.
type pendingStart struct {
	done    chan struct{}
	plan    kctlmsg.RestorePlan
	err     error
	step    atomic.Pointer[string]
	abandon *time.Timer
}

type pendingStarts struct {
	sync.Mutex
	byRequest map[kctlmsg.RestoreRequest]*pendingStart
}

// Start begins a restore and returns its plan. If the same restore is already running or has
// failed, Start joins or resumes it. After an *archive.TimeoutError the work continues, and the
// caller repeats the request.
func (s *Service) Start(ctx context.Context, q kctlmsg.RestoreRequest) (kctlmsg.RestorePlan, error) {
	p := s.pendingStart(q)
	ctx, cancel := context.WithTimeout(ctx, responseWait)
	defer cancel()
	select {
	case <-p.done:
		s.forgetStart(q, p)
		return p.plan, p.err
	case <-ctx.Done():
		step := *p.step.Load()
		return kctlmsg.RestorePlan{Waiting: step}, &archive.TimeoutError{Reason: "the controller is " + step}
	}
}

// pendingStart returns the work on a request, and begins it if there is none.
func (s *Service) pendingStart(q kctlmsg.RestoreRequest) *pendingStart {
	s.pending.Lock()
	defer s.pending.Unlock()
	if p := s.pending.byRequest[q]; p != nil && p.abandon.Stop() {
		p.abandon.Reset(abandonAfter)
		return p
	}
	p := &pendingStart{done: make(chan struct{})}
	p.step.Store(new("reading the object store"))
	abandoned, abandon := context.WithCancel(context.Background())
	p.abandon = time.AfterFunc(abandonAfter, func() {
		abandon()
		s.forgetStart(q, p)
	})
	s.pending.byRequest[q] = p
	s.starts.Go(func(ctx context.Context) {
		defer close(p.done)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(abandoned, cancel)()
		p.plan, p.err = s.start(ctx, q, func(step string) { p.step.Store(&step) })
		if p.err != nil && ctx.Err() != nil {
			p.err = &archive.TimeoutError{Reason: "the restore was interrupted while starting"}
		}
	})
	return p
}

func (s *Service) forgetStart(q kctlmsg.RestoreRequest, p *pendingStart) {
	s.pending.Lock()
	defer s.pending.Unlock()
	p.abandon.Stop()
	if s.pending.byRequest[q] == p {
		delete(s.pending.byRequest, q)
	}
}
