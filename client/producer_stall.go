package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// stallWatch finds out why a producer's records are not acknowledged, because franz-go fails a
// record that times out with only the context's error.
//
// A call of Send or SendAsync is stalled once it has waited for checkInterval, or for half of its
// timeout. The watch checks the cluster only while calls are stalled, and discards the result when
// the last one ends. A timeout error therefore never reports a problem that ended before the stall.
type stallWatch struct {
	cl           *kgo.Client
	checker      *clusterChecker
	linger       time.Duration
	defaultTopic string
	checking     sync.WaitGroup

	mu      sync.Mutex
	stalled map[string]int     // the number of stalled calls, by topic
	stop    context.CancelFunc // ends the checks; nil if none are running
	status  clusterStatus      // the result of the last check
}

func newStallWatch(cl *kgo.Client, c *clusterChecker) *stallWatch {
	w := &stallWatch{cl: cl, checker: c, stalled: map[string]int{}}
	w.linger, _ = cl.OptValue(kgo.ProducerLinger).(time.Duration)
	w.defaultTopic, _ = cl.OptValue(kgo.DefaultProduceTopic).(string)
	return w
}

// sendCall is a call of Send or SendAsync.
type sendCall struct {
	watch  *stallWatch
	topics []string
	buffer [1]string // for topics, to save an allocation
	start  time.Time
	timer  *time.Timer // marks the call as stalled
}

// begin registers a call. ctx must have a deadline, and the caller must call end.
func (w *stallWatch) begin(ctx context.Context, records ...*Record) *sendCall {
	c := &sendCall{watch: w, start: time.Now()}
	c.topics = c.buffer[:0]
	for _, r := range records {
		if topic := cmp.Or(r.Topic, w.defaultTopic); !slices.Contains(c.topics, topic) {
			c.topics = append(c.topics, topic)
		}
	}
	deadline, _ := ctx.Deadline()
	c.timer = time.AfterFunc(min(w.linger+checkInterval, deadline.Sub(c.start)/2), func() { w.count(c.topics, 1) })
	return c
}

func (c *sendCall) end() {
	if !c.timer.Stop() {
		c.watch.count(c.topics, -1)
	}
}

// count changes the number of stalled calls, and starts or stops the checks. A number is briefly
// negative if a call ends before the function of its timer has run.
func (w *stallWatch) count(topics []string, change int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, topic := range topics {
		w.stalled[topic] += change
		if w.stalled[topic] == 0 {
			delete(w.stalled, topic)
		}
	}
	switch {
	case len(w.stalled) == 0 && w.stop != nil:
		w.stop()
		w.stop, w.status = nil, clusterStatus{}
	case len(w.stalled) > 0 && w.stop == nil && w.cl.Context().Err() == nil:
		ctx, stop := context.WithCancel(w.cl.Context())
		w.stop = stop
		w.checking.Go(func() { w.run(ctx) })
	}
}

func (w *stallWatch) run(ctx context.Context) {
	for again := true; again; again = timeutil.Sleep(ctx.Done(), checkInterval) {
		w.mu.Lock()
		topics := slices.Collect(maps.Keys(w.stalled))
		w.mu.Unlock()
		status := w.checker.check(ctx, w.cl, topics, nil)
		w.mu.Lock()
		if ctx.Err() == nil {
			w.status = status
		}
		w.mu.Unlock()
	}
}

// wait returns when the checks have ended. The client must be closed.
func (w *stallWatch) wait() {
	w.count(nil, 0) // waits for a concurrent count, which may be starting the checks
	w.checking.Wait()
}

// explain adds the topic and the cause to the error of a record that has timed out.
func (c *sendCall) explain(r *Record, err error) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	c.watch.mu.Lock()
	status := c.watch.status
	c.watch.mu.Unlock()
	p, checked := status.partitions[topicPartition{r.Topic, r.Partition}]
	cause := cmp.Or(status.err, status.topics[r.Topic], p.err)
	if cause == nil && !checked { // franz-go is still retrying the check's request
		cause = c.watch.checker.connectionErrorSince(c.start)
	}
	if cause != nil {
		return fmt.Errorf("topic %s: %w; last error: %s", r.Topic, err, cause.Error())
	}
	err = fmt.Errorf("topic %s: %w before a broker acknowledged the record", r.Topic, err)
	if p.inSync < p.replicas && c.watch.cl.OptValue(kgo.RequiredAcks) == kgo.AllISRAcks() {
		return fmt.Errorf("%w; partition %d has only %d of %d replicas in sync, which causes NOT_ENOUGH_REPLICAS if "+
			"min.insync.replicas is higher", err, r.Partition, p.inSync, p.replicas)
	}
	return err
}
