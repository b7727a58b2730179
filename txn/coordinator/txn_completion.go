package coordinator

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/failpoint"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// Each prepared transaction is completed by its own goroutine, so none waits for a partition or a
// broker that it does not use. A transaction that cannot finish is parked: it has no goroutine
// until one of its partitions changes or parkTime has passed.

const (
	initialRetryBackoff = 5 * time.Millisecond // after a marker could not be written; doubled up to maxRetryBackoff
	// maxRetryBackoff is short, because a missing marker blocks read_committed consumers.
	maxRetryBackoff = 250 * time.Millisecond
	// maxSendAttempts is how many times the markers are sent before a transaction is parked for a later
	// retry.
	maxSendAttempts = 8
	parkTime        = 500 * time.Millisecond
	peerTimeout     = 5 * time.Second
	// leaderCheckInterval is how often a pending call checks for a change of leader. Most calls end
	// sooner, and waking them all at each change of the image would cost more.
	leaderCheckInterval = 50 * time.Millisecond
)

// completion tracks which markers of one prepared transaction have been written. It is valid for
// one revision of the transactional id only, because another coordinator may meanwhile have
// completed the transaction and prepared the next one.
type completion struct {
	id       string
	revision uint64
	missing  []metadata.TxnPartition // the partitions that have no marker yet
	attempts int                     // attempts left before the transaction is parked
	epochs   int64                   // sumPartitionEpochs(missing) at the last attempt
	until    time.Time               // when the transaction stops being parked
	run      *runningCompletion
}

// sumPartitionEpochs sums up the partition epochs. The sum grows when a leader or an ISR changes.
func sumPartitionEpochs(im *metadata.Image, partitions []metadata.TxnPartition) (sum int64) {
	for _, at := range partitions {
		if _, p := partitionOf(im, at); p != nil {
			sum += int64(p.PartitionEpoch)
		}
	}
	return sum
}

// partitionOf returns the name of a partition's topic and its state; nil if it was deleted.
func partitionOf(im *metadata.Image, at metadata.TxnPartition) (string, *metadata.Partition) {
	topic, ok := im.TopicByID(at.Topic)
	if !ok || int(at.Partition) >= len(topic.Partitions) {
		return "", nil
	}
	return topic.Name, &topic.Partitions[at.Partition]
}

// leaderless reports whether none of the partitions can take a marker.
func leaderless(im *metadata.Image, partitions []metadata.TxnPartition) bool {
	return !slices.ContainsFunc(partitions, func(at metadata.TxnPartition) bool {
		_, p := partitionOf(im, at)
		return p == nil || p.Leader != metadata.NoBroker
	})
}

// enqueueCompletion starts the completion of a prepared transaction, if this broker is the
// coordinator. If too many completions are running, sweep starts this one later. Half of the
// capacity is reserved for transactions that have just been committed or aborted.
func (c *Coordinator) enqueueCompletion(id string) {
	im := c.o.Quorum.Image()
	t, ok := im.Txn(id)
	if !ok || !t.State.Prepared() || !c.o.Quorum.IsLeader() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	w, parked := c.mu.parked[id]
	places := maxCompletions / 2
	switch {
	case !parked || w.revision != t.Revision:
		w, places = completion{id: id, revision: t.Revision, missing: t.Partitions, attempts: maxSendAttempts}, maxCompletions
	case len(w.missing) > 0 && leaderless(im, w.missing):
		return
	case sumPartitionEpochs(im, w.missing) != w.epochs:
		w.attempts = maxSendAttempts
	case time.Now().Before(w.until):
		return
	default:
		w.attempts = 1
	}
	if _, known := c.mu.working[id]; !known && len(c.mu.working) < places {
		delete(c.mu.parked, id)
		w.run = &runningCompletion{revision: w.revision, awaited: make(chan struct{}, 1), done: make(chan struct{})}
		c.mu.working[id] = w.run
		c.work <- w // never blocks: the capacity is maxCompletions
	}
}

// completeAll completes the queued transactions. It returns when ctx has ended and every running
// completion has returned.
func (c *Coordinator) completeAll(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case w := <-c.work:
			running.Go(func() {
				park := c.complete(ctx, &w)
				c.mu.Lock()
				defer c.mu.Unlock()
				delete(c.mu.working, w.id)
				close(w.run.done)
				if park {
					w.until = time.Now().Add(parkTime)
					c.mu.parked[w.id] = w
				}
			})
		case <-ctx.Done():
			return
		}
	}
}

// complete writes the markers of a prepared transaction and then proposes CompleteTxn. It returns
// true if markers are still missing. It uses only an image at least as new as this broker's term. A
// deposed coordinator is fenced by a partition's coordinator epoch or by the revision.
func (c *Coordinator) complete(ctx context.Context, w *completion) (park bool) {
	backoff := timeutil.Backoff{First: initialRetryBackoff, Max: maxRetryBackoff}
	var passing sync.WaitGroup
	defer passing.Wait()
	for n := 0; c.checkIsCoordinator(ctx) == nil; n++ {
		im := c.o.Quorum.Image()
		t, ok := im.Txn(w.id)
		if !ok || t.Revision != w.revision || failpoint.Paused(failpoint.BeforeMarkers, w.id) {
			return false
		}
		if n == 0 && txn.RevisionIsAheadOfMetadataLog(im, t) { // append an entry while the markers are written
			passing.Go(func() { _ = c.confirmImageIsCurrent(ctx) }) // after an error, the next transaction only begins later
		}
		var deposed bool
		if w.missing, deposed = c.sendMarkers(ctx, im, t, w.missing); deposed {
			return false
		}
		if len(w.missing) == 0 {
			passing.Wait()
			c.proposeCompletion(ctx, t, w.run)
			return false
		}
		w.epochs = sumPartitionEpochs(im, w.missing)
		if w.attempts--; w.attempts == 0 || leaderless(im, w.missing) {
			return true
		}
		if !timeutil.Sleep(ctx.Done(), backoff.Delay(n)) {
			return false
		}
	}
	return false
}

// sendMarkers asks the leaders of some partitions to write a transaction's markers, and returns the
// partitions that still have no marker. deposed reports that another coordinator has taken over.
func (c *Coordinator) sendMarkers(ctx context.Context, im *metadata.Image, t *metadata.Txn,
	partitions []metadata.TxnPartition,
) (missing []metadata.TxnPartition, deposed bool) {
	epoch, err := c.epoch()
	if err != nil {
		c.o.Logger.Error("cannot complete transactions", "err", err)
		c.reportProposal(err)
		return partitions, true
	}
	byBroker := map[metadata.BrokerID][]metadata.TxnPartition{}
	for _, at := range partitions {
		switch topic, p := partitionOf(im, at); {
		case p == nil: // the topic was deleted, so it needs no marker
		case p.Leader == metadata.NoBroker || failpoint.MarkerPaused(t.ID, topic, at.Partition):
			missing = append(missing, at)
		default:
			byBroker[p.Leader] = append(byBroker[p.Leader], at)
		}
	}
	responses := make(chan markerResponse, len(byBroker))
	ctx, cancel := c.contextUntilLeaderChange(ctx, peerTimeout, byBroker)
	defer cancel()
	var sending sync.WaitGroup
	defer sending.Wait()
	left := len(byBroker)
	for b, at := range byBroker {
		m := MarkerRequest{ID: t.ID, Revision: t.Revision, CoordinatorEpoch: epoch, Partitions: at}
		send := func() { responses <- markerResponse{at, c.requestMarkersFrom(ctx, b, m)} }
		if left--; left > 0 {
			sending.Go(send)
		} else {
			send()
		}
	}
	for range byBroker {
		a := <-responses
		for i, err := range a.errs {
			if err != nil {
				missing = append(missing, a.partitions[i])
				c.reportMissingMarker(im, t, a.partitions[i], err)
				deposed = deposed || errors.As(err, new(*producer.CoordinatorEpochError))
			}
		}
	}
	return missing, deposed
}

// contextUntilLeaderChange returns the context for calls to the leaders of some partitions. It ends
// after the timeout, or once one of them no longer leads a partition: a leader that has failed
// never responds, and the next attempt goes to its successor. Call the returned function exactly
// once.
func (c *Coordinator) contextUntilLeaderChange(ctx context.Context, timeout time.Duration,
	byBroker map[metadata.BrokerID][]metadata.TxnPartition,
) (context.Context, func()) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	ended := make(chan struct{})
	watcher := time.AfterFunc(leaderCheckInterval, func() {
		defer close(ended)
		for ctx.Err() == nil {
			if !leadersUnchanged(c.o.Quorum.Image(), byBroker) {
				cancel()
			}
			timeutil.Sleep(ctx.Done(), leaderCheckInterval)
		}
	})
	return ctx, func() {
		cancel()
		if !watcher.Stop() {
			<-ended
		}
	}
}

func leadersUnchanged(im *metadata.Image, byBroker map[metadata.BrokerID][]metadata.TxnPartition) bool {
	for broker, partitions := range byBroker {
		for _, at := range partitions {
			if _, p := partitionOf(im, at); p == nil || p.Leader != broker {
				return false
			}
		}
	}
	return true
}

type markerResponse struct {
	partitions []metadata.TxnPartition
	errs       []error
}

// requestMarkersFrom asks a broker to write transaction markers, and returns the result for each
// partition.
func (c *Coordinator) requestMarkersFrom(ctx context.Context, broker metadata.BrokerID, m MarkerRequest) []error {
	if broker == c.o.BrokerID {
		result := make(chan []error, 1)
		c.WriteMarkers(m, func(errs []error) { result <- errs })
		select {
		case errs := <-result:
			return errs
		case <-ctx.Done():
			return slices.Repeat([]error{ctx.Err()}, len(m.Partitions))
		}
	}
	if c.o.Peers == nil {
		return slices.Repeat([]error{ErrNotAvailable}, len(m.Partitions))
	}
	calls := c.callLimiterFor(broker)
	select {
	case calls <- struct{}{}:
		defer func() { <-calls }()
	case <-ctx.Done():
		return slices.Repeat([]error{ctx.Err()}, len(m.Partitions))
	}
	errs, err := c.o.Peers.WriteMarkers(ctx, broker, m)
	if err != nil {
		c.o.Logger.Debug("markers were not written", "txn", m.ID, "broker", int32(broker), "err", err)
		return slices.Repeat([]error{err}, len(m.Partitions))
	}
	return errs
}

// callLimiterFor returns the semaphore of the requests in flight to a broker.
func (c *Coordinator) callLimiterFor(broker metadata.BrokerID) chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.calls[broker] == nil {
		c.mu.calls[broker] = make(chan struct{}, maxCallsPerBroker)
	}
	return c.mu.calls[broker]
}
