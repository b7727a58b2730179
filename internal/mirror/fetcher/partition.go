package fetcher

import (
	"cmp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

const (
	// minBackoff and maxBackoff bound the backoff after a partition's failed attempts.
	minBackoff = 25 * time.Millisecond
	maxBackoff = 2 * time.Second
	// attemptsBeforeReport is how many consecutive attempts must fail before the status and the log
	// show the error. An ordinary leader election at the source causes fewer failures than that.
	attemptsBeforeReport = 4
)

type key struct {
	topic string
	index int32
}

func (k key) compare(o key) int {
	return cmp.Or(strings.Compare(k.topic, o.topic), cmp.Compare(k.index, o.index))
}

// partition is the state of copying one partition during one local leader epoch. A new epoch, a
// pause or a failure ends it, and source.update makes a new one. The router or one session drives
// it; the recorder and Set.Progress use it at the same time, under mu.
type partition struct {
	key     key
	source  *source
	topic   *topic
	local   *replica.Partition
	epoch   metadata.LeaderEpoch
	fetches bool // the partition is neither paused nor failed

	ended   atomic.Bool             // this state is obsolete; the router or session drops it
	moved   atomic.Bool             // the source's leader has changed; return the partition to the router
	session atomic.Pointer[session] // nil while the partition waits in the router
	// onlyEmptyFetches indicates that the source returns no records for the partition, although its
	// log is not empty.
	onlyEmptyFetches atomic.Bool

	mu struct {
		sync.Mutex
		follower *mirror.Follower
		sourceID uuid.UUID // the topic's id at the source, as the router last saw it
		meter    mirror.RateMeter
		missed   int64
		assessed trimAssessment
		failure  *mirror.Failure // held until the recorder has stored the failure

		// attempts counts the failures in a row, and problem is the last of them. The router tries the
		// partition again at retryAt.
		attempts int
		problem  error
		retryAt  time.Time

		// failedSteps counts the steps of the key comparison that have failed in a row, and
		// stepProblem is the last error.
		failedSteps int
		stepProblem error
	}
}

func newPartition(s *source, t *topic, local *replica.Partition, epoch metadata.LeaderEpoch) *partition {
	p := &partition{
		key: key{local.Topic(), local.Index()}, source: s, topic: t, local: local, epoch: epoch,
	}
	p.mu.follower, p.mu.missed = mirror.NewFollower(s.staleMetadataGrace()), p.storedState().Missed
	p.mu.follower.SetStaleKeyRisk(mirror.StaleKeyRiskOf(p.storedState()))
	return p
}

// storedState returns what the metadata stores about the partition.
func (p *partition) storedState() metadata.MirrorPartition {
	return p.topic.view.Load().mirrored.Partition(p.key.index)
}

func (p *partition) end() {
	p.ended.Store(true)
	p.notifySession()
}

func (p *partition) notifySession() {
	if s := p.session.Load(); s != nil {
		s.inbox.put(p)
	}
}

// assignTo notes that the router has given the partition to a session, with its leader at the
// source.
func (p *partition) assignTo(s *session, to route) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.follower.SetSourceEpoch(to.epoch)
	p.mu.sourceID = to.id
	p.moved.Store(false)
	p.session.Store(s)
}

// detachFromSession notes that no session holds the partition any more.
func (p *partition) detachFromSession() {
	p.withFollower(func(*mirror.Follower) { p.session.Store(nil) })
}

func (p *partition) sourceID() uuid.UUID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.sourceID
}

func (p *partition) nextRequest(log *localLog) mirror.FollowerRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.follower.NextRequest(log.state)
}

// withFollower calls f with the partition's follower, under the lock. It first updates the follower
// with the time of the source's last response to the session.
func (p *partition) withFollower(f func(*mirror.Follower)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.syncResponseTimeLocked()
	f(p.mu.follower)
}

// syncResponseTimeLocked updates the follower with the time of the source's last response to the
// partition's session. This is done on demand and not after each response, so that a response costs
// nothing for the idle partitions that it omits.
func (p *partition) syncResponseTimeLocked() {
	if s := p.session.Load(); s != nil && p.mu.follower.IsLogVerified() {
		if at := s.respondedAt.Load(); at != nil {
			p.mu.follower.RecordEmptyFetch(*at)
		}
	}
}

// append writes the batches of a step to the local log, and counts them.
func (p *partition) append(step mirror.FollowerStep, log *localLog) error {
	if err := log.ingester.Append(p.epoch, step.Batches); err != nil {
		return err
	}
	var offsets int64
	for rest := step.Batches; len(rest) > 0; {
		var b batch.Batch
		if b, rest, _ = batch.SplitFirst(rest); b.RecordCount() > 0 { // a step has only complete batches
			offsets += b.NextOffset() - b.BaseOffset()
		}
	}
	p.mu.Lock()
	p.mu.meter.Add(time.Now(), int64(len(step.Batches)), offsets)
	p.mu.missed += step.Missed
	p.mu.Unlock()
	if step.Missed > 0 {
		p.source.logger.Warn("the source deleted records before they were copied",
			"topic", p.key.topic, "partition", p.key.index, "offset", log.state.End, "records", step.Missed)
		p.source.recorder.notify(p)
	}
	return nil
}

// backOff counts a failed attempt and sets the time of the next one, which begins with a check of
// the local log against the source.
func (p *partition) backOff(now time.Time, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.follower.ScheduleDivergenceCheck()
	p.mu.retryAt = now.Add(timeutil.Backoff{First: minBackoff, Max: maxBackoff}.Delay(p.mu.attempts))
	p.mu.attempts, p.mu.problem = p.mu.attempts+1, err
	p.reportOutcome(err)
}

func (p *partition) reportOutcome(err error) {
	p.source.set.o.Failures.Report(taskhealth.Task{
		Kind: taskhealth.KindMirrors, Topic: p.key.topic, Partition: p.key.index, Owner: p, Grace: taskhealth.FailoverGrace,
	}, err)
}

// MirroringEnded implements taskhealth.Owner. It reports whether this partition object is no longer
// in use, so that its last error no longer matters.
func (p *partition) MirroringEnded() bool { return p.ended.Load() || p.source.stopped.Load() }

// persistentError returns the last error if attemptsBeforeReport attempts in a row have failed, and
// else nil.
func (p *partition) persistentError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.attempts < attemptsBeforeReport {
		return nil
	}
	return p.mu.problem
}

func (p *partition) retryAt() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.retryAt
}

// resetBackoff resets the backoff and clears the problem, if the local log has been verified.
func (p *partition) resetBackoff() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.follower.IsLogVerified() {
		p.mu.attempts, p.mu.problem = 0, nil
		p.reportOutcome(nil)
	}
}

// fail stops mirroring the partition until an operator recovers it. The router or session that
// calls it must drop the partition; otherwise fetching continues until the failure is stored.
func (p *partition) fail(f *mirror.Failure) {
	p.mu.Lock()
	p.mu.follower.ScheduleDivergenceCheck()
	p.mu.failure = f
	p.mu.Unlock()
	p.reportOutcome(nil) // the partition is no longer retried; its state shows the failure
	p.source.logger.Error("mirror partition has failed, but the records copied so far are retained; "+
		"see kctl mirror recover", "topic", p.key.topic, "partition", p.key.index, "offset", f.At, "err", f.Text)
	p.source.recorder.notify(p)
}

func (p *partition) progress(now time.Time, log mirror.LogState) mirror.Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.syncResponseTimeLocked()
	out := p.mu.follower.Progress(now, log)
	if p.mu.follower.NeedsOldestRecordsCheck(log) { // there is no other notification of a deletion by retention
		p.source.recorder.notify(p)
	}
	p.mu.meter.FillRates(now, &out)
	out.Topic, out.Partition, out.Epoch, out.Missed = p.key.topic, p.key.index, p.epoch, p.mu.missed
	p.describePendingLocked(log, &out)
	switch {
	case p.mu.failure != nil:
		out.Problem = p.mu.failure.Text
	case log.Corrupt:
		out.Problem = "the mirror partition's log is corrupt; run `kctl doctor` for repair instructions"
	case p.source.connectErr != nil:
		out.Problem = p.source.connectErr.Error()
	case p.mu.attempts >= attemptsBeforeReport:
		out.Problem = p.mu.problem.Error()
	case out.MissingOldest > 0:
		out.Problem = mirror.ExplainMissingOldestRecords(out, p.source.name)
	case p.onlyEmptyFetches.Load():
		out.Problem = "the source returns empty fetch responses; either it is overloaded, or compaction has removed " +
			"all of the partition's records. In the latter case, write a tombstone to the source partition so that " +
			"mirroring can continue"
	case p.mu.failedSteps >= attemptsBeforeReport:
		out.Problem = p.mu.stepProblem.Error()
	}
	return out
}
