package brokerops

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// TestDecommissionRetriesAfterLostResponses drops one response to each request, in the case of the
// last request after it has been executed.
func TestDecommissionRetriesAfterLostResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked, removed := 0, 0
		ask := func(kctlmsg.DecommissionRequest) (kctlmsg.DecommissionProgress, error) {
			asked++
			if asked%2 == 1 {
				return kctlmsg.DecommissionProgress{}, context.DeadlineExceeded
			}
			return kctlmsg.DecommissionProgress{Left: max(0, 4-asked), Reassigning: max(0, 4-asked)}, nil
		}
		remove := func(context.Context, kctlmsg.DecommissionProgress) error {
			removed++
			if removed == 1 {
				return context.DeadlineExceeded
			}
			return ResponseError(nil, kctlmsg.Failure{Code: 102, Reason: "broker 4 is not registered"})
		}
		e := &Decommission{Send: ask, Remove: remove}
		if err := runDecommission(t, e); err != nil {
			t.Fatal(err)
		}
		if asked != 4 || removed != 2 || !e.removed || e.Total != 2 {
			t.Errorf("asked %d times, removed %d times: %+v", asked, removed, e)
		}
		e.MayBeRemoved = false
		e.Remove = func(context.Context, kctlmsg.DecommissionProgress) error {
			return ResponseError(nil, kctlmsg.Failure{Code: 102, Reason: "broker 4 is not registered"})
		}
		var f *operr.Error
		if err := runDecommission(t, e); !errors.As(err, &f) || f.Kind != operr.KindNotFound {
			t.Errorf("a broker that is not there: %v", err)
		}
	})
}

// TestWaitingDecommissionStopsWhenCancelled responds with a series of states, and then as if the
// broker had no replicas.
func TestWaitingDecommissionStopsWhenCancelled(t *testing.T) {
	type states = []kctlmsg.DecommissionProgress
	at := func(left, moving int, draining bool, incarnation string) kctlmsg.DecommissionProgress {
		return kctlmsg.DecommissionProgress{Left: left, Reassigning: moving, Draining: draining, Incarnation: incarnation}
	}
	for name, c := range map[string]struct {
		responses states
		changes   int
		stops     bool
	}{
		"an older broker":      {states{{Left: 2, Reassigning: 2}, {Left: 1, Reassigning: 1}, {Left: 1}}, 1, true},
		"one move":             {states{at(2, 2, true, "a"), at(2, 1, true, "a")}, 1, true},
		"after the last move":  {states{at(1, 1, true, "a"), at(0, 0, false, "a")}, 1, true},
		"just after a poll":    {states{at(9, 5, true, "a"), at(4, 0, true, "a"), at(4, 0, false, "a")}, 2, true},
		"a restart is none":    {states{at(1, 1, true, "a"), at(1, 1, false, "b"), at(1, 1, true, "b")}, 2, false},
		"nor is a new replica": {states{at(1, 1, true, "a"), at(2, 1, true, "a"), at(2, 2, true, "a")}, 2, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			changes, removed := 0, false
			e := &Decommission{
				Send: func(q kctlmsg.DecommissionRequest) (p kctlmsg.DecommissionProgress, _ error) {
					if len(c.responses) == 0 {
						return p, nil
					}
					if !q.Status {
						if changes++; changes > 1 && q.Since == nil {
							t.Errorf("%s: the decommission was begun again", name)
						}
					}
					p, c.responses = c.responses[0], c.responses[1:]
					return p, nil
				},
				Remove: func(context.Context, kctlmsg.DecommissionProgress) error { removed = true; return nil },
			}
			err := runDecommission(t, e)
			f, failed := errors.AsType[*operr.Error](err)
			stopped := failed && f.Kind == operr.KindConflict
			if stopped != c.stops || removed == c.stops || changes != c.changes {
				t.Errorf("%s: %d changes, removed %t: %v", name, changes, removed, err)
			}
		})
	}
}

func runDecommission(t *testing.T, e *Decommission) error {
	e.Report, e.Retriable = func() {}, func(err error) bool { return errors.Is(err, context.DeadlineExceeded) }
	_, err := ops.ChangeRunner{Approved: true}.Run(t.Context(), e.Change(func(context.Context) error { return nil }))
	return err
}
