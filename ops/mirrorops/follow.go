package mirrorops

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/protocol/private"
)

// A cut-over and a failover run in the brokers. The operations here start one and follow the
// status, and report success only when every topic takes writes.

const (
	pollInterval = 100 * time.Millisecond
	// staleFor is how long a broker may show a topic's state from before the request.
	staleFor = 2 * time.Second
)

// Follow polls a mirror's status until done returns true or an error. It keeps polling after the
// loss of a broker. It returns the last status that it has seen.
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
		} else if ctx.Err() == nil && !retriable(err) {
			return last, err
		}
		// A status of many partitions takes the brokers longer, so it is asked for less often.
		if !tick.Sleep(ctx.Done(), min(max(pollInterval, 4*time.Since(began)), time.Second)) {
			return last, errors.Join(ctx.Err(), err)
		}
	}
}

// retriable reports whether a request that failed should be repeated. That holds for every error
// but a broker's refusal.
func retriable(err error) bool {
	f, ok := errors.AsType[*fault.Error](err)
	if ok {
		return f.Kind == fault.Timeout
	}
	return !fault.IsDenied(err)
}

// Ended is the outcome of a cut-over or a failover.
type Ended struct {
	private.MirrorChanged
	Mirror private.Mirror // the last status
	Open   []string       // the topics of the request that take writes now
}

// End starts the cut-over or failover of q, and waits until its topics take writes. progress gets
// each status meanwhile.
func (c Client) End(ctx context.Context, q private.ChangeMirrorRequest, progress func(private.Mirror),
) (e Ended, err error) {
	_, err = ops.Runner{}.Run(ctx, c.Ending(q, &e, progress))
	return e, err
}

// Ending is End as a change, which fills in e.
func (c Client) Ending(q private.ChangeMirrorRequest, e *Ended, progress func(private.Mirror)) ops.Change {
	// The brokers give up at q's timeout. After the last check they still have to open the
	// partitions.
	limit := time.Duration(q.TimeoutMs)*time.Millisecond + max(c.Timeout, 30*time.Second)
	ch := ops.Validated(func(ctx context.Context, dry bool) (err error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		q.DryRun = dry
		e.MirrorChanged, err = c.Change(ctx, q)
		return err
	}, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return c.awaitEnd(ctx, q, e, progress)
	})
	ch.Word, ch.Running, ch.Unbounded = q.Name, ops.UntilConfirmed, true
	return ch
}

func (c Client) awaitEnd(ctx context.Context, q private.ChangeMirrorRequest, e *Ended, progress func(private.Mirror),
) (err error) {
	watch := endWatch{failover: q.Action == private.MirrorFailover}
	if watch.named, err = mirror.NewFilter(q.Topics...); err != nil {
		return fault.Invalidf("%s", err)
	}
	watch.topics = e.Topics
	e.Mirror, err = c.Follow(ctx, q.Name, func(m private.Mirror) (bool, error) {
		progress(m)
		return watch.update(m, c.Now())
	})
	e.Open = watch.open
	if watch.failed && !watch.failover { // it would wait in vain
		q.Action = private.MirrorCancel
		_, cancelErr := c.Change(ctx, q)
		return fault.All(err, cancelErr)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = &fault.Error{
			Kind: fault.Timeout, Text: "the topics are not open for writes yet" + noteLines(e.Mirror.Waiting),
			Advice: "the brokers go on; `kctl cluster health` shows what holds them up, and this command can be run " +
				"again",
		}
	}
	return err
}

// endWatch decides from successive statuses whether the copy of some topics has ended.
type endWatch struct {
	failover bool
	topics   []string // those that the request has changed
	// named matches the topics to wait for. It also covers the topics that an earlier, interrupted
	// request has left STOPPING, and those that have joined a cut-over since.
	named   mirror.Filter
	resumed time.Time // since when some topic is being copied again; zero: none is
	open    []string  // the named topics that take writes
	failed  bool      // a topic has failed meanwhile
}

func (e *endWatch) update(m private.Mirror, now time.Time) (done bool, err error) {
	states, waiting := map[string]string{}, false
	e.open = nil
	for _, t := range m.Topics {
		states[t.Name] = t.State
		if e.named.Match(t.Name) && t.State == private.Stopped && !t.Deleted {
			e.open = append(e.open, t.Name)
		}
		waiting = waiting || t.State == private.Stopping && (e.named.Match(t.Name) || t.Name == private.Hidden)
	}
	_, hides := states[private.Hidden]
	i := slices.IndexFunc(e.topics, func(t string) bool {
		certain := hides && e.failover && states[t] == "" // a failover is never given up
		return states[t] != private.Stopped && states[t] != private.Stopping && !certain
	})
	switch {
	case i >= 0 && hides && states[e.topics[i]] == "":
		return false, &fault.Error{
			Kind: fault.Precondition, Advice: "run the command again as a user with Describe on the topics",
			Text: "the cut-over has begun, but its outcome is unknown: you may not describe " + e.topics[i],
		}
	case i < 0:
		e.resumed = time.Time{}
		return !waiting, nil
	case e.resumed.IsZero():
		e.resumed = now
		return false, nil
	case now.Sub(e.resumed) < staleFor:
		return false, nil
	}
	if e.failed = states[e.topics[i]] == private.Failed; e.failed {
		return false, hasFailed(m.Name, e.topics[i])
	}
	return false, &fault.Error{
		Kind: fault.Precondition, Text: "the cut-over did not happen, and the mirror goes on" + noteLines(m.Waiting),
		Advice: "stop what is active at the source or raise --timeout, then run the command again",
	}
}

func hasFailed(name, topic string) error {
	return &fault.Error{
		Kind: fault.Precondition, Text: "the copy of " + topic + " has failed",
		Advice: "`kctl mirror recover " + name + " --dry-run` says why, and what it costs to go on",
	}
}

// noteLines continues a sentence with the first notes, each on a line of its own.
func noteLines(notes []private.MirrorNote) string {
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

// Exactly returns patterns that match these topics and no others.
func Exactly(topics []string) (patterns []string) {
	for _, t := range topics {
		patterns = append(patterns, regexp.QuoteMeta(t))
	}
	return patterns
}

// CaughtUp reports whether a mirror is at most maxLag records behind. An error means that waiting
// longer would not help.
func CaughtUp(m private.Mirror, maxLag int64) (bool, error) {
	for _, t := range m.Topics {
		switch {
		case t.Deleted:
		case t.State == private.Failed:
			return false, hasFailed(m.Name, t.Name)
		case t.State == private.Paused:
			return false, &fault.Error{
				Kind: fault.Precondition, Text: "the copy of " + t.Name + " is paused",
				Advice: "`kctl mirror resume " + m.Name + "` goes on",
			}
		}
	}
	if m.OutdatedTopics > 0 && !HasEnded(m.State) {
		return false, &fault.Error{
			Kind: fault.Precondition, Text: "the source has gained records in topics whose copy has ended",
			Advice: "after a rehearsal, delete them here and run `kctl mirror resume " + m.Name +
				"`; to keep them as they are, add them to the mirror's " + mirror.TopicsExclude,
		}
	}
	if len(m.Topics) == 0 && !HasEnded(m.State) || m.UncheckedPartitions > 0 || m.OffsetsDue {
		return false, nil
	}
	polled := m.SourceError == "" && m.PolledMs >= 0 // only a poll shows whether the source has more topics
	return HasEnded(m.State) || polled && m.LagRecords >= 0 && m.LagRecords <= maxLag, nil
}

// CheckAllCopied returns an error if a poll of the source within the given time has found selected
// topics that are not copied, or no topic at all. An older poll does not count, because the user
// may have removed the cause since.
func CheckAllCopied(m private.Mirror, within time.Duration) error {
	uncopied := m.Uncopied()
	fresh := m.State == private.Paused || m.PolledMs >= 0 && m.PolledMs <= within.Milliseconds()
	if fresh && len(uncopied)+len(m.Topics) == 0 && !HasEnded(m.State) {
		return &fault.Error{
			Kind: fault.Precondition, Text: "the mirror has no topics",
			Advice: "check its " + mirror.TopicsInclude + ", and that its login may describe the source's topics",
		}
	}
	if len(uncopied) == 0 || m.PolledMs > within.Milliseconds() {
		return nil
	}
	return &fault.Error{
		Kind: fault.Precondition, Text: "the mirror does not copy all topics that it selects" + noteLines(uncopied),
		Advice: "remove the cause, or add those topics to the mirror's " + mirror.TopicsExclude,
	}
}

// HasEnded reports whether a mirror or topic in the given state no longer copies from its source,
// as after a cut-over or a failover.
func HasEnded(state string) bool {
	return state == private.Stopped || state == private.Returning || state == private.Returned
}
