package mirrorops

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A cutover and a failover run in the brokers. The operations in this file start one and poll the
// status, and report success only when every topic is writable.

const (
	pollInterval = 100 * time.Millisecond
	// maxStaleness is how long a broker may still show a topic's state from before the request.
	maxStaleness = 2 * time.Second
)

// PollStatusUntil polls a mirror's status until done returns true or an error. It keeps polling
// after the loss of a broker. It returns the last status that it has seen.
func (c Client) PollStatusUntil(ctx context.Context, name string, done func(kctlmsg.Mirror) (bool, error),
) (kctlmsg.Mirror, error) {
	return c.follow(ctx, func() kctlmsg.DescribeMirrorsRequest { return kctlmsg.DescribeMirrorsRequest{Name: name} }, done)
}

// AwaitCatchUp waits until a mirror is at most maxLag records behind what its source shows after
// the call. progress gets each status meanwhile.
func (c Client) AwaitCatchUp(ctx context.Context, name string, maxLag int64, progress func(kctlmsg.Mirror)) error {
	began, waited := time.Now(), time.Duration(0)
	_, err := c.follow(ctx, func() kctlmsg.DescribeMirrorsRequest {
		waited = max(time.Since(began), time.Millisecond)
		return kctlmsg.DescribeMirrorsRequest{Name: name, WithinMs: waited.Milliseconds()}
	}, func(m kctlmsg.Mirror) (bool, error) {
		progress(m)
		return CaughtUp(m, maxLag, waited)
	})
	return err
}

func (c Client) follow(ctx context.Context, request func() kctlmsg.DescribeMirrorsRequest,
	done func(kctlmsg.Mirror) (bool, error),
) (last kctlmsg.Mirror, _ error) {
	for {
		began := time.Now()
		attempt, cancel := context.WithTimeout(ctx, c.Timeout)
		m, err := c.status(attempt, request())
		cancel()
		if err == nil {
			last = m
			if ok, err := done(m); ok || err != nil {
				return last, err
			}
		} else if ctx.Err() == nil && !isRetriable(err) {
			return last, err
		}
		// A status of many partitions takes the brokers longer, so it is asked for less often.
		if !timeutil.Sleep(ctx.Done(), min(max(pollInterval, 4*time.Since(began)), time.Second)) {
			return last, errors.Join(ctx.Err(), err)
		}
	}
}

// isRetriable reports whether a failed request should be repeated. That holds for every error
// except a rejection by a broker.
func isRetriable(err error) bool {
	f, ok := errors.AsType[*operr.Error](err)
	if ok {
		return f.Kind == operr.KindTimeout
	}
	return !operr.IsDenied(err)
}

// EndMirroringResult is the outcome of a cutover or a failover.
type EndMirroringResult struct {
	kctlmsg.ChangeMirrorResponse
	Mirror   kctlmsg.Mirror // the last status
	Writable []string       // the topics of the request that are writable now
}

// EndMirroring starts the cutover or failover of q, and waits until its topics are writable.
// progress receives each status meanwhile.
func (c Client) EndMirroring(ctx context.Context, q kctlmsg.ChangeMirrorRequest, progress func(kctlmsg.Mirror),
) (e EndMirroringResult, err error) {
	_, err = ops.ChangeRunner{}.Run(ctx, c.EndMirroringChange(q, &e, progress))
	return e, err
}

// EndMirroringChange returns EndMirroring as a change, which fills in e.
func (c Client) EndMirroringChange(q kctlmsg.ChangeMirrorRequest, e *EndMirroringResult, progress func(kctlmsg.Mirror)) ops.Change {
	// The brokers abandon the cutover at q's timeout. After the last check they still have to make
	// the partitions writable.
	limit := time.Duration(q.TimeoutMs)*time.Millisecond + max(c.Timeout, 30*time.Second)
	ch := ops.ChangeWithDryRun(func(ctx context.Context, dry bool) (err error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		q.DryRun = dry
		e.ChangeMirrorResponse, err = c.ApplyAction(ctx, q)
		return err
	}, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return c.awaitEnd(ctx, q, e, progress)
	})
	ch.ApprovalWord, ch.Running, ch.NoTimeout = q.Name, ops.RunningUntilConfirmed, true
	return ch
}

func (c Client) awaitEnd(ctx context.Context, q kctlmsg.ChangeMirrorRequest, e *EndMirroringResult, progress func(kctlmsg.Mirror),
) (err error) {
	watch := endWatch{failover: q.Action == kctlmsg.MirrorActionFailover}
	if watch.named, err = mirror.NewFilter(q.Topics...); err != nil {
		return operr.Invalidf("%s", err)
	}
	watch.topics = e.Topics
	e.Mirror, err = c.PollStatusUntil(ctx, q.Name, func(m kctlmsg.Mirror) (bool, error) {
		progress(m)
		return watch.update(m, c.Now())
	})
	e.Writable = watch.writable
	if watch.failed && !watch.failover { // the cutover could never complete
		q.Action = kctlmsg.MirrorActionCancel
		_, cancelErr := c.ApplyAction(ctx, q)
		return operr.Join(err, cancelErr)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = &operr.Error{
			Kind: operr.KindTimeout, Text: "the topics are not writable yet" + noteLines(e.Mirror.Waiting),
			Advice: "the operation continues on the brokers. To keep waiting, run the same command again. To see " +
				"what is blocking the operation, run `kctl cluster health`",
		}
	}
	return err
}

// endWatch determines from successive statuses whether the mirroring of some topics has ended.
type endWatch struct {
	failover bool
	topics   []string // the topics that the request has changed
	// named matches the topics to wait for. It also covers the topics that an earlier, interrupted
	// request has left STOPPING, and those that have joined a cutover since.
	named    mirror.Filter
	resumed  time.Time // since when some topic is being mirrored again; zero: none is
	writable []string  // the named topics that are writable
	failed   bool      // a topic has failed meanwhile
}

func (e *endWatch) update(m kctlmsg.Mirror, now time.Time) (done bool, err error) {
	states, waiting := map[string]string{}, false
	e.writable = nil
	for _, t := range m.Topics {
		states[t.Name] = t.State
		if e.named.Match(t.Name) && t.State == kctlmsg.MirrorStateStopped && !t.Deleted {
			e.writable = append(e.writable, t.Name)
		}
		waiting = waiting || t.State == kctlmsg.MirrorStateStopping && (e.named.Match(t.Name) || t.Name == kctlmsg.HiddenName)
	}
	_, hides := states[kctlmsg.HiddenName]
	i := slices.IndexFunc(e.topics, func(t string) bool {
		certain := hides && e.failover && states[t] == "" // a failover is never abandoned
		return states[t] != kctlmsg.MirrorStateStopped && states[t] != kctlmsg.MirrorStateStopping && !certain
	})
	switch {
	case i >= 0 && hides && states[e.topics[i]] == "":
		return false, &operr.Error{
			Kind: operr.KindPrecondition, Advice: "run the command again as a user with Describe permission on the topics",
			Text: "the cutover has started, but its result is unknown, because you are not authorized to describe " +
				"topic " + e.topics[i],
		}
	case i < 0:
		e.resumed = time.Time{}
		return !waiting, nil
	case e.resumed.IsZero():
		e.resumed = now
		return false, nil
	case now.Sub(e.resumed) < maxStaleness:
		return false, nil
	}
	if e.failed = states[e.topics[i]] == kctlmsg.MirrorStateFailed; e.failed {
		return false, obstacleError(mirror.FailedTopicBlocker(m.Name, e.topics[i]))
	}
	abandoned := mirror.CatchUpBlocker{Reason: "the cutover was not completed, and mirroring continues", Notes: m.Waiting}
	if !slices.ContainsFunc(m.Waiting, func(n kctlmsg.MirrorNote) bool { return n.Kind == kctlmsg.MirrorNoteFreezeFailed }) {
		abandoned.Advice = "stop the clients that are still active on the source or increase --timeout, then run the " +
			"command again"
	}
	return false, obstacleError(abandoned)
}

func obstacleError(o mirror.CatchUpBlocker) error {
	return &operr.Error{Kind: operr.KindPrecondition, Text: o.Reason + noteLines(o.Notes), Advice: o.Advice}
}

// noteLines continues a sentence with the first notes, each on a line of its own.
func noteLines(notes []kctlmsg.MirrorNote) string {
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

// ExactTopicPatterns returns patterns that match these topics and no others.
func ExactTopicPatterns(topics []string) (patterns []string) {
	for _, t := range topics {
		patterns = append(patterns, regexp.QuoteMeta(t))
	}
	return patterns
}

// CaughtUp reports whether a mirror is at most maxLag records behind. An error means that waiting
// longer would not help. A problem that a poll of the source found before the caller began to wait
// causes no error, because the user may have fixed it since.
func CaughtUp(m kctlmsg.Mirror, maxLag int64, waited time.Duration) (bool, error) {
	obstacles := mirror.CatchUpBlockers(m, maxLag)
	for _, o := range obstacles {
		if o.Advice != "" && (!o.FromLastPoll || m.PolledMs >= 0 && m.PolledMs <= waited.Milliseconds()) {
			return false, obstacleError(o)
		}
	}
	return len(obstacles) == 0, nil
}

// HasEnded is mirror.IsEndedState.
func HasEnded(state string) bool { return mirror.IsEndedState(state) }
