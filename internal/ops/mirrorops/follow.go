package mirrorops

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/fault"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol/private"
)

// A cut-over and a failover run in the brokers. The operations here start one and follow the
// status, and report success only when every topic takes writes.

const (
	pollInterval = 100 * time.Millisecond
	// staleFor is how long a broker may show a topic's state from before the request.
	staleFor = 2 * time.Second
)

// Follow polls a mirror's status until done returns true or an error. It outlasts the loss of a
// broker. It returns the last status that it has seen.
func (c Client) Follow(ctx context.Context, name string, done func(private.Mirror) (bool, error),
) (last private.Mirror, _ error) {
	for {
		began := time.Now()
		attempt, cancel := context.WithTimeout(ctx, c.Timeout)
		m, err := c.Status(attempt, name, false)
		cancel()
		if err == nil {
			last = m
			if ok, err := done(m); ok || err != nil {
				return last, err
			}
		} else if ctx.Err() == nil && !passes(err) {
			return last, err
		}
		// A status of many partitions takes the brokers longer, so it is asked for less often.
		if !tick.Sleep(ctx.Done(), min(max(pollInterval, 4*time.Since(began)), time.Second)) {
			return last, errors.Join(ctx.Err(), err)
		}
	}
}

func passes(err error) bool {
	f, ok := errors.AsType[*fault.Error](err)
	if ok {
		return f.Kind == fault.Timeout
	}
	return ops.LostBroker(err) || !fault.IsDenied(err) && !isAny(err, context.Canceled)
}

// Ended is the outcome of a cut-over or a failover.
type Ended struct {
	private.MirrorChanged
	Mirror private.Mirror // the last status
}

// End starts the cut-over or failover of q, and waits until its topics take writes. progress gets
// each status meanwhile.
func (c Client) End(ctx context.Context, q private.ChangeMirrorRequest, progress func(private.Mirror),
) (e Ended, err error) {
	// The brokers give up at q's timeout. After the last check they still have to open the
	// partitions.
	ctx, cancel := context.WithTimeout(ctx, time.Duration(q.TimeoutMs)*time.Millisecond+max(c.Timeout, 30*time.Second))
	defer cancel()
	if e.MirrorChanged, err = c.Change(ctx, q); err != nil {
		return e, err
	}
	watch := ending{topics: e.Topics}
	e.Mirror, err = c.Follow(ctx, q.Name, func(m private.Mirror) (bool, error) {
		progress(m)
		return watch.look(m, c.Now())
	})
	if errors.Is(err, context.DeadlineExceeded) {
		err = &fault.Error{
			Kind: fault.Timeout, Text: "the topics are not open for writes yet" + listed(e.Mirror.Waiting),
			Advice: "the brokers go on; `kctl cluster health` shows what holds them up, and this command can be run " +
				"again",
		}
	}
	return e, err
}

// ending decides from successive statuses whether the copy of some topics has ended.
type ending struct {
	topics  []string
	resumed time.Time // since when some topic is being copied again; zero: none is
}

func (e *ending) look(m private.Mirror, now time.Time) (done bool, err error) {
	var open, waiting, copied int
	for _, t := range Named(m, e.topics) {
		switch t.State {
		case private.Stopped:
			open++
		case private.Stopping:
			waiting++
		default:
			copied++
		}
	}
	switch {
	case open == len(e.topics):
		return true, nil
	case copied == 0 && open+waiting == len(e.topics):
		e.resumed = time.Time{}
	case e.resumed.IsZero():
		e.resumed = now
	case now.Sub(e.resumed) >= staleFor:
		text := "the cut-over did not happen, and the mirror goes on"
		if open > 0 {
			text = fmt.Sprintf("only %d of %d topics are open for writes, and the mirror goes on with the others",
				open, len(e.topics))
		}
		return false, &fault.Error{
			Kind: fault.Precondition, Text: text + listed(m.Waiting),
			Advice: "stop these clients at the source or raise --timeout, then run the command again",
		}
	}
	return false, nil
}

// listed continues a sentence with the first notes, each on a line of its own.
func listed(notes []private.MirrorNote) string {
	const most = 20
	var b strings.Builder
	for _, n := range notes[:min(len(notes), most)] {
		b.WriteString("\n  " + n.Text)
	}
	if len(notes) > most {
		fmt.Fprintf(&b, "\n  and %d more", len(notes)-most)
	}
	return b.String()
}

// Named returns those of a mirror's topics that have one of the names.
func Named(m private.Mirror, names []string) []private.MirrorTopic {
	sorted := slices.Sorted(slices.Values(names))
	return slices.DeleteFunc(slices.Clone(m.Topics), func(t private.MirrorTopic) bool {
		_, found := slices.BinarySearch(sorted, t.Name)
		return !found
	})
}

// Exactly returns patterns that match these topics and no others.
func Exactly(topics []string) (patterns []string) {
	for _, t := range topics {
		patterns = append(patterns, regexp.QuoteMeta(t))
	}
	return patterns
}

// CaughtUp reports whether a mirror lacks at most maxLag records. Waiting is of no use after an
// error.
func CaughtUp(m private.Mirror, maxLag int64) (bool, error) {
	for _, t := range m.Topics {
		switch {
		case t.State == private.Failed:
			return false, &fault.Error{
				Kind: fault.Precondition, Text: "the copy of " + t.Name + " has failed",
				Advice: "`kctl mirror recover " + m.Name + " --dry-run` shows what it costs to go on",
			}
		case t.State == private.Paused:
			return false, &fault.Error{
				Kind: fault.Precondition, Text: "the copy of " + t.Name + " is paused",
				Advice: "`kctl mirror resume " + m.Name + "` goes on",
			}
		}
	}
	return HasEnded(m.State) || m.SourceError == "" && m.LagRecords >= 0 && m.LagRecords <= maxLag, nil
}

// HasEnded reports whether nothing is copied in a state any more.
func HasEnded(state string) bool {
	return state == private.Stopped || state == private.Returning || state == private.Returned
}
