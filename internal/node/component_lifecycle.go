package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
)

// components runs the components of a node and stops them in reverse order. The first component
// that fails stops the node.
type components struct {
	fail context.CancelCauseFunc
	list []*component
}

type component struct {
	name    string
	cancel  context.CancelFunc
	done    chan struct{}
	err     error
	cleanup func() error // runs after the component has ended; may be nil
}

// start runs a component until it is stopped. cleanup, which may be nil, is called once the
// component has ended.
func (s *components) start(name string, run func(context.Context) error, cleanup func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	st := &component{name: name, cancel: cancel, done: make(chan struct{}), cleanup: cleanup}
	s.list = append(s.list, st)
	go func() {
		defer close(st.done)
		if st.err = run(ctx); st.err != nil {
			s.fail(fmt.Errorf("%s: %w", name, st.err))
		}
	}()
}

// onStop registers a function that runs at shutdown.
func (s *components) onStop(name string, cleanup func() error) {
	done := make(chan struct{})
	close(done)
	s.list = append(s.list, &component{name: name, cancel: func() {}, done: done, cleanup: cleanup})
}

// stop ends the components, the newest first, and waits for each. It returns cause joined with any
// other errors.
func (s *components) stop(cause error) error { return s.stopAfter(0, cause) }

// stopAfter is like stop, but the first n components keep running.
func (s *components) stopAfter(n int, cause error) error {
	errs := []error{cause}
	for i := len(s.list) - 1; i >= n; i-- {
		st := s.list[i]
		st.cancel()
		<-st.done
		if !errors.Is(cause, st.err) {
			errs = append(errs, wrapWithName(st.name, st.err))
		}
		if st.cleanup != nil {
			errs = append(errs, wrapWithName(st.name, st.cleanup()))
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

// oneTimeSignal is a channel that is closed at most once.
type oneTimeSignal struct {
	once sync.Once
	c    chan struct{}
}

func newOneTimeSignal() *oneTimeSignal { return &oneTimeSignal{c: make(chan struct{})} }

func (g *oneTimeSignal) open() { g.once.Do(func() { close(g.c) }) }
