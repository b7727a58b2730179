package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/metasync"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// pollTimeout bounds one round of requests to a source, which may have thousands of topics. Each
// request has the client's own timeout.
const pollTimeout = 5 * time.Minute

// poller does the controller's work for one mirror. It is replaced when the mirror's settings
// change.
//
// Its main goroutine follows the source's topics and carries out cutovers. One goroutine does all
// of that, so that freezing and unfreezing the source cannot be reordered. A second goroutine
// copies group offsets, ACLs and quotas, which can take a long time for a large source. All durable
// state is in the metadata, so the poller of a new controller needs nothing from its predecessor.
type poller struct {
	s      *Service
	name   string
	head   metadata.MirrorHeader // from the poller's start; only SourceID and Settings stay current
	log    *slog.Logger
	syncer *metasync.Syncer
	source *source
	stop   func()
	// Only the main goroutine uses these. due is the time of the next refresh. A user who is
	// waiting for a fresh status can bring it forward, but not before earliest.
	due, earliest time.Time
	throttle      pollThrottle
	// changed and groupsChanged wake the two goroutines when the mirror has changed.
	changed, groupsChanged chan struct{}
	// copying and unfreezing determine how long the failure tracker keeps a reported failure.
	// copying lasts while the mirror fetches, and unfreezing while the mirror still has to unblock
	// writes at the source. Both end with the poller.
	copying, unfreezing taskhealth.Owner
	// offsetsDue and offsetsCapped are written only by the second goroutine.
	offsetsDue    atomic.Pointer[mirror.PendingOffsetSyncs]
	offsetsCapped atomic.Bool

	mu struct {
		sync.Mutex
		polledAt          time.Time // when the last successful poll began
		polledVersion     uint64    // the mirror's version after that poll
		wantedSince       time.Time // a user is waiting for a poll that begins after this time
		sourceError       string
		groupsAccessError string
		rejected, skipped []kctlmsg.MirrorNote
		waiting           []kctlmsg.MirrorNote
		late              map[string]int64
		lateTopics        []string
		atSource          map[string]bool // the topics that the last poll found; nil before the first
	}
}

func newPoller(s *Service, m *metadata.Mirror, stop func()) *poller {
	p := &poller{
		s: s, name: m.Name, head: m.MirrorHeader, log: s.o.Logger.With("mirror", m.Name), syncer: s.o.MetaSync.NewSyncer(m.Name),
		stop: stop, changed: make(chan struct{}, 1), groupsChanged: make(chan struct{}, 1),
	}
	p.mu.late = map[string]int64{}
	p.makeOffsetsDue()
	return p
}

func (p *poller) run(ctx context.Context) {
	while := func(wanted func(*metadata.Mirror) bool) taskhealth.Owner {
		return taskhealth.OwnerWhile(func() bool {
			m, exists := p.currentMirror()
			return ctx.Err() == nil && exists && wanted(m)
		})
	}
	p.copying = while(func(m *metadata.Mirror) bool { return m.State.IsFetching() })
	p.unfreezing = while(func(m *metadata.Mirror) bool { return len(mirror.TopicsToUnfreeze(m)) > 0 })
	var err error
	if p.source, err = p.s.connect(p.head); err != nil {
		p.recordPollResult(time.Now(), err)
		p.runWithoutSource(ctx, err)
		return
	}
	defer p.source.client.Close()
	var groups sync.WaitGroup
	defer groups.Wait()
	groups.Go(func() { p.syncGroupsAndAccess(ctx) })
	cutovers := cutovers{
		poller: p, frozenAt: map[string]time.Time{}, acceptedAt: map[string]time.Time{},
		polledFor: map[time.Time]bool{},
	}
	for ctx.Err() == nil {
		m, exists := p.currentMirror()
		if !exists {
			return
		}
		p.suspendCleanupOfFailed(ctx, m)
		p.mu.Lock()
		p.pruneLateWritesLocked(m)
		if m.State.IsFetching() && p.mu.wantedSince.After(p.mu.polledAt) && p.earliest.Before(p.due) {
			p.due = p.earliest
		}
		p.mu.Unlock()
		adopting := p.checkAdoptions(ctx, m)
		waits := cutovers.advance(ctx)
		if !time.Now().Before(p.due) {
			p.due, p.earliest = time.Now().Add(p.s.o.Config.Refresh), time.Now().Add(costlyCheckInterval)
			p.refresh(ctx, m)
		}
		switch {
		case waits:
			timeutil.Sleep(ctx.Done(), cutoverInterval)
		case adopting:
			timeutil.Sleep(ctx.Done(), adoptionCheckInterval)
		case m.State.IsFetching() || len(mirror.WatchedForLateWrites(m, p.s.o.Wall()))+len(mirror.TopicsToUnfreeze(m)) > 0:
			timeutil.SleepOrWake(ctx.Done(), p.changed, time.Until(p.due))
		default:
			waitForWakeup(ctx, p.changed)
			p.due = time.Time{}
		}
	}
}

// runWithoutSource replaces the main loop if no client can be created, for example because this
// controller cannot decrypt the mirror's secrets. A cutover must still time out at its deadline.
func (p *poller) runWithoutSource(ctx context.Context, reason error) {
	for m, exists := p.currentMirror(); exists && ctx.Err() == nil; m, exists = p.currentMirror() {
		p.suspendCleanupOfFailed(ctx, m)
		for _, t := range mirror.ActiveCutovers(p.s.o.Quorum.Image(), m) {
			p.setWaiting([]kctlmsg.MirrorNote{{Text: reason.Error()}})
			if expired(t) {
				p.abandonCutover(ctx, t, nil)
			}
		}
		timeutil.SleepOrWake(ctx.Done(), p.changed, time.Second)
	}
}

func waitForWakeup(ctx context.Context, c <-chan struct{}) {
	select {
	case <-ctx.Done():
	case <-c:
	}
}

func (p *poller) currentMirror() (*metadata.Mirror, bool) {
	return metadata.MirrorsOf(p.s.o.Quorum.Image()).Get(p.name)
}

// suspendCleanupOfFailed stops retention and compaction on the partitions that have failed.
func (p *poller) suspendCleanupOfFailed(ctx context.Context, m *metadata.Mirror) {
	var err error
	if !mirror.SyncIngestState(p.s.o.Quorum.Image(), m).IsEmpty() {
		err = p.s.proposeChange(ctx, p.name, nil, func(v controller.View, t mirror.TopicSelection) (metadata.AlterMirror, error) {
			return mirror.SyncIngestState(v.Image, t.Mirror), nil
		})
	}
	p.reportOutcome("updating the state of its partitions", taskhealth.OwnerFromContext(ctx), err)
	if err != nil && ctx.Err() == nil {
		p.log.Warn("failed to suspend retention for failed mirror partitions; will retry", "err", err)
	}
}

// refresh polls the source for changes of its topics, and checks the stopped topics for late
// writes.
func (p *poller) refresh(ctx context.Context, m *metadata.Mirror) {
	limit := time.Now().Add(pollTimeout)
	// An unresponsive source must not prevent a cutover from timing out.
	for _, t := range mirror.ActiveCutovers(p.s.o.Quorum.Image(), m) {
		limit = slices.MinFunc([]time.Time{limit, deadline(t).Add(time.Second)}, time.Time.Compare)
	}
	ctx, cancel := context.WithDeadline(ctx, limit)
	defer cancel()
	if m.State.IsFetching() {
		_ = p.poll(ctx, m) // poll has put the error into the status
	}
	if watched := mirror.WatchedForLateWrites(m, p.s.o.Wall()); len(watched) > 0 {
		p.countLateRecords(ctx, m, watched)
		p.s.recordUnfreeze(ctx, p.name, p.source.unfrozenTopics(ctx, m))
	}
}

// poll reads the source's topics and their settings, and applies what differs here.
func (p *poller) poll(ctx context.Context, m *metadata.Mirror) error {
	began := time.Now()
	l, err := p.s.listWithOrigins(ctx, p.source, m, false)
	if err == nil {
		err = p.source.loadTopicSettings(ctx, l.topics)
	}
	var d mirror.TopicDiff
	if err == nil {
		d, err = p.s.syncTopics(ctx, p.name, l, false)
	}
	if err == nil {
		delay := p.throttle.delayAfter(time.Since(began))
		p.due, p.earliest = time.Now().Add(max(p.s.o.Config.Refresh, delay)), time.Now().Add(delay)
		hidden, _ := p.source.aclWarnings(ctx, m, l) // the ACL sync reports why they cannot be read
		leftOut := mirror.ObservedResources{View: p.s.o.Cluster.ControllerView(), Others: l.others}.SchemaNotes()
		atSource := make(map[string]bool, len(l.topics))
		for _, t := range l.topics {
			atSource[t.Name] = true
		}
		p.mu.Lock()
		p.mu.atSource = atSource
		p.mu.rejected, p.mu.skipped = rejectionNotes(d.Rejected), slices.Concat(hidden, leftOut, d.Skipped)
		p.mu.Unlock()
	}
	if !errors.Is(ctx.Err(), context.Canceled) {
		p.recordPollResult(began, err)
	}
	return err
}

// wantPoll brings the next poll forward if the last one began before since, and reports whether it
// did.
func (p *poller) wantPoll(since time.Time) (stale bool, version uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if stale = p.mu.polledAt.Before(since); stale {
		p.mu.wantedSince = since
		timeutil.Wake(p.changed)
	}
	return stale, p.mu.polledVersion
}

// rejectionNotes turns each reason why a topic cannot be copied into a sentence that names the topic.
func rejectionNotes(rejected []kctlmsg.MirrorNote) (notes []kctlmsg.MirrorNote) {
	for _, r := range rejected {
		r.Kind, r.Text = kctlmsg.MirrorNoteTopicNotMirrored, fmt.Sprintf("topic %s cannot be copied: %s", r.Topic, r.Text)
		notes = append(notes, r)
	}
	return notes
}

// recordPollResult keeps the outcome of a poll for the status, and logs when polls begin or cease
// to fail.
func (p *poller) recordPollResult(began time.Time, err error) {
	m, exists := p.currentMirror()
	p.mu.Lock()
	failed := p.mu.sourceError != ""
	p.mu.sourceError = errorText(err)
	p.mu.wantedSince = time.Time{} // a caller that is still waiting calls wantPoll again
	if err == nil && exists {
		p.mu.polledAt, p.mu.polledVersion = began, m.Version
	}
	p.mu.Unlock()
	p.reportOutcome("reading the source's topic metadata", p.copying, err)
	if err != nil && !failed {
		p.log.Warn("failed to poll the source cluster's topics", "err", err)
	} else if err == nil && failed {
		p.log.Info("following the source's topics again")
	}
}

func (p *poller) reportOutcome(what string, owner taskhealth.Owner, err error) {
	p.s.o.Failures.Report(taskhealth.Task{
		Kind: taskhealth.KindMirrors, Name: "mirror " + p.name + ", while " + what, Owner: owner, Grace: taskhealth.FailoverGrace,
	}, err)
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// countLateRecords counts the offsets that topics have gained at the source since their mirroring
// ended. An unreachable source is not an error here, because the source is expected to be shut
// down.
func (p *poller) countLateRecords(ctx context.Context, m *metadata.Mirror, topics []*metadata.MirrorTopic) {
	l, err := p.s.listWithOrigins(ctx, p.source, m, false)
	if err != nil {
		return
	}
	p.noteLateTopics(m, l)
	ends := p.source.endOffsets(ctx, l.sourcesOf(topics))
	if now, exists := p.currentMirror(); !exists || now.Version != m.Version { // `kctl mirror back` may be writing
		return
	}
	for _, t := range topics {
		late := mirror.CountLateWrites(p.s.o.Quorum.Image(), t, ends[t.Name])
		p.mu.Lock()
		before := p.mu.late[t.Name]
		p.mu.late[t.Name] = max(before, late)
		p.mu.Unlock()
		if late > 0 && before == 0 {
			p.log.Warn("mirroring has ended, but the source has records that were not copied", "topic", t.Name)
		}
	}
}

// pruneLateWritesLocked drops the late records of the topics that are no longer stopped.
func (p *poller) pruneLateWritesLocked(m *metadata.Mirror) {
	maps.DeleteFunc(p.mu.late, func(name string, _ int64) bool {
		t, ok := m.Topic(name)
		return !ok || t.State != metadata.MirrorStateStopped
	})
}

// noteLateTopics records the selected topics that were created at the source after the cutover of
// the whole mirror.
func (p *poller) noteLateTopics(m *metadata.Mirror, l sourceListing) {
	var late []string
	for _, t := range l.topics {
		_, known := m.Topic(t.Name)
		_, fromHere := p.s.o.Quorum.Image().TopicByID(t.ID)
		if m.State.MirroringEnded() && !known && !fromHere {
			late = append(late, t.Name)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.lateTopics = late
}

func (p *poller) setWaiting(notes []kctlmsg.MirrorNote) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.waiting = notes
}

// report returns what the poller has observed at the source, for the status. It omits whatever no
// longer applies to the mirror in its current state.
func (p *poller) report(m *metadata.Mirror) *mirror.PollerReport {
	due := p.offsetsDue.Load().Any(p.s.o.Quorum.Image(), m)
	f := &mirror.PollerReport{PolledMs: -1, OffsetsDue: due, OffsetsCapped: p.offsetsCapped.Load(), Extras: p.syncer.Report()}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.mu.polledAt.IsZero() {
		f.PolledMs = time.Since(p.mu.polledAt).Milliseconds()
	}
	notResumed := mirror.DeletedAfterFailoverNotes(p.s.o.Quorum.Image(), m, p.mu.atSource)
	f.Extras.Skipped = slices.Concat(p.mu.rejected, notResumed, p.mu.skipped, f.Extras.Skipped)
	if m.State.IsFetching() {
		f.SourceError, f.Waiting = p.mu.sourceError, p.mu.waiting
		if p.mu.groupsAccessError != "" && p.mu.sourceError == "" {
			f.Extras.Skipped = append(f.Extras.Skipped, kctlmsg.MirrorNote{Text: p.mu.groupsAccessError})
		}
	}
	p.pruneLateWritesLocked(m)
	f.LateWrites = maps.Clone(p.mu.late)
	if m.State.MirroringEnded() {
		for _, name := range p.mu.lateTopics {
			f.LateWrites[name] = 0
		}
	}
	return f
}

// pollThrottle keeps polls from overloading a source that is slow to describe its topics.
type pollThrottle struct{ last time.Duration }

// delayAfter returns the minimum delay after a poll of the given duration. It is based on the
// faster of the last two polls: a poll that has waited for a hung broker is no measure of the
// source's load, and a long delay would hide the source's changes just after it has recovered.
func (p *pollThrottle) delayAfter(took time.Duration) time.Duration {
	const factor = 4
	usual := min(p.last, took)
	p.last = took
	return factor * usual
}
