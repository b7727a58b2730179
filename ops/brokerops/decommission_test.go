package brokerops

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/protocol/private"
)

// TestDecommissionOutlastsLostAnswers gives no answer to each question once, the last
// one after it was carried out.
func TestDecommissionOutlastsLostAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked, removed := 0, 0
		ask := func(private.DecommissionRequest) (private.Progress, error) {
			asked++
			if asked%2 == 1 {
				return private.Progress{}, context.DeadlineExceeded
			}
			return private.Progress{Left: max(0, 4-asked), Moving: max(0, 4-asked)}, nil
		}
		remove := func(context.Context, private.Progress) error {
			removed++
			if removed == 1 {
				return context.DeadlineExceeded
			}
			return Refusal(nil, private.Failure{Code: 102, Reason: "broker 4 is not registered"})
		}
		e := &Evacuation{Ask: ask, Remove: remove}
		if err := evacuate(t, e); err != nil {
			t.Fatal(err)
		}
		if asked != 4 || removed != 2 || !e.out || e.Total != 2 {
			t.Errorf("asked %d times, removed %d times: %+v", asked, removed, e)
		}
		e.Gone = false
		e.Remove = func(context.Context, private.Progress) error {
			return Refusal(nil, private.Failure{Code: 102, Reason: "broker 4 is not registered"})
		}
		var f *fault.Error
		if err := evacuate(t, e); !errors.As(err, &f) || f.Kind != fault.NotFound {
			t.Errorf("a broker that is not there: %v", err)
		}
	})
}

// TestWaitingDecommissionStopsWhenCancelled answers with a series of states, and then as if the
// broker were empty.
func TestWaitingDecommissionStopsWhenCancelled(t *testing.T) {
	type states = []private.Progress
	at := func(left, moving int, draining bool, life string) private.Progress {
		return private.Progress{Left: left, Moving: moving, Draining: draining, Incarnation: life}
	}
	for name, c := range map[string]struct {
		answers states
		changes int
		stops   bool
	}{
		"an older broker":      {states{{Left: 2, Moving: 2}, {Left: 1, Moving: 1}, {Left: 1}}, 1, true},
		"one move":             {states{at(2, 2, true, "a"), at(2, 1, true, "a")}, 1, true},
		"after the last move":  {states{at(1, 1, true, "a"), at(0, 0, false, "a")}, 1, true},
		"just after a poll":    {states{at(9, 5, true, "a"), at(4, 0, true, "a"), at(4, 0, false, "a")}, 2, true},
		"a restart is none":    {states{at(1, 1, true, "a"), at(1, 1, false, "b"), at(1, 1, true, "b")}, 2, false},
		"nor is a new replica": {states{at(1, 1, true, "a"), at(2, 1, true, "a"), at(2, 2, true, "a")}, 2, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			changes, removed := 0, false
			e := &Evacuation{
				Ask: func(q private.DecommissionRequest) (p private.Progress, _ error) {
					if len(c.answers) == 0 {
						return p, nil
					}
					if !q.Status {
						if changes++; changes > 1 && q.Since == nil {
							t.Errorf("%s: the decommission was begun again", name)
						}
					}
					p, c.answers = c.answers[0], c.answers[1:]
					return p, nil
				},
				Remove: func(context.Context, private.Progress) error { removed = true; return nil },
			}
			err := evacuate(t, e)
			f, failed := errors.AsType[*fault.Error](err)
			stopped := failed && f.Kind == fault.Conflict
			if stopped != c.stops || removed == c.stops || changes != c.changes {
				t.Errorf("%s: %d changes, removed %t: %v", name, changes, removed, err)
			}
		})
	}
}

func evacuate(t *testing.T, e *Evacuation) error {
	e.Report, e.Unanswered = func() {}, func(err error) bool { return errors.Is(err, context.DeadlineExceeded) }
	_, err := ops.Runner{Agreed: true}.Run(t.Context(), e.Change(func(context.Context) error { return nil }))
	return err
}
