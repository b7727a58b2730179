package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
)

// stages runs the components of a node and stops them in reverse order. The first component that
// ends by itself with an error stops the node.
type stages struct {
	fail context.CancelCauseFunc
	list []*stage
}

type stage struct {
	name   string
	cancel context.CancelFunc
	done   chan struct{}
	err    error
	last   func() error // runs after the component has ended; may be nil
}

// start runs a component until the stages stop. The function last is called once the component has
// ended.
func (s *stages) start(name string, run func(context.Context) error, last func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	st := &stage{name: name, cancel: cancel, done: make(chan struct{}), last: last}
	s.list = append(s.list, st)
	go func() {
		defer close(st.done)
		if st.err = run(ctx); st.err != nil {
			s.fail(fmt.Errorf("%s: %w", name, st.err))
		}
	}()
}

// onStop registers a function that runs at shutdown.
func (s *stages) onStop(name string, last func() error) {
	done := make(chan struct{})
	close(done)
	s.list = append(s.list, &stage{name: name, cancel: func() {}, done: done, last: last})
}

// stop ends the components, the newest first, and waits for each. It returns cause joined with any
// other errors.
func (s *stages) stop(cause error) error { return s.stopAfter(0, cause) }

// stopAfter is stop, but the first n components go on.
func (s *stages) stopAfter(n int, cause error) error {
	errs := []error{cause}
	for i := len(s.list) - 1; i >= n; i-- {
		st := s.list[i]
		st.cancel()
		<-st.done
		if !errors.Is(cause, st.err) {
			errs = append(errs, wrapWithName(st.name, st.err))
		}
		if st.last != nil {
			errs = append(errs, wrapWithName(st.name, st.last()))
		}
	}
	s.list = s.list[:n]
	return errors.Join(errs...)
}

func wrapWithName(name string, err error) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return nil
	}
	return fmt.Errorf("%s: %w", name, err)
}

// oneTimeSignal is a one-time signal.
type oneTimeSignal struct {
	once sync.Once
	c    chan struct{}
}

func newOneTimeSignal() *oneTimeSignal { return &oneTimeSignal{c: make(chan struct{})} }

func (g *oneTimeSignal) open() { g.once.Do(func() { close(g.c) }) }
