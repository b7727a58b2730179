package backup

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/internal/tick"
)

// This file carries the audit's messages between brokers: any broker reports lost objects to the
// controller, and the controller asks replicas to upload them again. They travel as further steps
// of wire.CutStep.
const (
	stepSuspect = 7 // to the controller: these objects seem to be lost
	stepMend    = 8 // uploads pieces under their own names; repeated until that is done
	stepReplace = 9 // uploads new pieces in their place; likewise
)

const (
	// reportEvery is how many periods of remote.log.manager.task.interval.ms pass before a broker
	// reports the same object again. That is a minute by default.
	reportEvery = 12
	// maxReports bounds the objects that a broker reports in that time.
	maxReports = 1000
	// piecesPerMending bounds the size of a message.
	piecesPerMending = 2000
)

var errNoController = errors.New("there is no controller")

// reporter tells the controller of the lost objects that this broker's readers and uploads meet.
type reporter struct {
	wake chan struct{}
	mu   struct {
		sync.Mutex
		waiting []archive.Key
		seen    map[archive.Key]bool // the objects that were reported since the time since
		since   time.Time
	}
}

// Suspect reports an object of the cluster's archive that seems to be missing or damaged. The zero
// key stands for the owner object. Suspect does not block.
func (s *Service) Suspect(k archive.Key) {
	r := &s.reporter
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.seen == nil || time.Since(r.mu.since) > reportEvery*s.taskInterval {
		r.mu.seen, r.mu.since = map[archive.Key]bool{}, time.Now()
	}
	if !r.mu.seen[k] && len(r.mu.seen) < maxReports && len(r.mu.waiting) < maxReports {
		r.mu.seen[k], r.mu.waiting = true, append(r.mu.waiting, k)
		tick.Wake(r.wake)
	}
}

// runReports sends the reports of Suspect until ctx ends.
func (s *Service) runReports(ctx context.Context) {
	for r := &s.reporter; ; {
		select {
		case <-r.wake:
		case <-ctx.Done():
			return
		}
		r.mu.Lock()
		q := &wire.PbCutStep{Step: stepSuspect}
		for _, k := range r.mu.waiting {
			if k != (archive.Key{}) {
				q.Objects = append(q.Objects, k.String())
			}
		}
		r.mu.waiting = nil
		r.mu.Unlock()
		_ = s.report(ctx, q) // whoever has met the loss meets it again, and so does the next listing
	}
}

func (s *Service) report(ctx context.Context, q *wire.PbCutStep) error {
	controller, ok := s.o.Quorum.Leader()
	if !ok {
		return errNoController
	}
	_, err := s.sendStep(ctx, controller, q)
	return err
}

// serveStep answers a step that another broker, or this one, has sent.
func (s *Service) serveStep(ctx context.Context, q *wire.PbCutStep) *wire.PbCutAnswer {
	switch q.GetStep() {
	case stepSuspect:
		t, err := s.controllerTerm()
		if err != nil {
			return &wire.PbCutAnswer{Failure: err.Error()}
		}
		var backup metadata.ObjectName
		if name, ok := archive.ParseName(q.GetBackup()); ok {
			backup = name
		}
		t.auditor.Suspect(backup, parseKeys(q.GetObjects()))
		return &wire.PbCutAnswer{}
	case stepMend, stepReplace:
		return s.mender.serve(ctx, q)
	}
	return s.leader.serveStep(ctx, q)
}

func parseKeys(texts []string) (keys []archive.Key) {
	for _, text := range texts {
		if k, ok := archive.ParseKey(text); ok {
			keys = append(keys, k)
		}
	}
	return keys
}

func namesOf(keys []archive.Key) (names []metadata.ObjectName) {
	for _, k := range keys {
		names = append(names, k.Name)
	}
	return names
}

func pieceKeys(id metadata.PartitionID, names []metadata.ObjectName) (keys []string) {
	for _, name := range names {
		keys = append(keys, archive.PieceKey(id, name))
	}
	return keys
}

// mend has a broker upload lost pieces again, and waits until it has.
func (t *term) mend(ctx context.Context, to metadata.BrokerID, m archive.Mending,
) (mended []metadata.ObjectName, _ error) {
	for pieces := range slices.Chunk(m.Pieces, piecesPerMending) {
		q := &wire.PbCutStep{
			Step: stepMend, Cut: rand.Uint64(), Index: t.o.Quorum.Image().Index(),
			Objects: append([]string{m.Catalog.String()}, pieceKeys(m.Catalog.Partition, pieces)...),
		}
		if m.Replace {
			q.Step = stepReplace
		}
		for done := false; !done; {
			a, err := t.sendStep(ctx, to, q)
			if err != nil {
				return mended, err
			}
			done, mended = a.GetUploaded(), append(mended, namesOf(parseKeys(a.GetMended()))...)
		}
	}
	return mended, nil
}

// mender runs a broker's uploads of lost pieces. They can take long, so they run in the background,
// and the controller polls for their results.
type mender struct {
	o     *Options
	tasks *tasks.Group
	mu    sync.Mutex
	jobs  map[uint64]*mendJob // by the number that the controller has chosen
}

type mendJob struct {
	done   chan struct{}
	answer *wire.PbCutAnswer // valid once done is closed
	asked  time.Time
}

func (m *mender) serve(ctx context.Context, q *wire.PbCutStep) *wire.PbCutAnswer {
	j := m.findOrStart(q)
	select {
	case <-j.done:
		return j.answer
	case <-time.After(uploadWait):
		return &wire.PbCutAnswer{}
	case <-ctx.Done():
		return &wire.PbCutAnswer{Failure: ctx.Err().Error()}
	}
}

func (m *mender) findOrStart(q *wire.PbCutStep) *mendJob {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.jobs, func(_ uint64, j *mendJob) bool { return time.Since(j.asked) > lease })
	j := m.jobs[q.GetCut()]
	if j == nil {
		j = &mendJob{done: make(chan struct{}), answer: &wire.PbCutAnswer{Failure: "the broker is stopping"}}
		m.jobs[q.GetCut()] = j
		if !m.tasks.Go(func(ctx context.Context) {
			defer close(j.done)
			j.answer = m.run(ctx, q)
		}) {
			close(j.done)
		}
	}
	j.asked = time.Now()
	return j
}

func (m *mender) run(ctx context.Context, q *wire.PbCutStep) *wire.PbCutAnswer {
	keys := parseKeys(q.GetObjects())
	if len(keys) == 0 {
		return &wire.PbCutAnswer{Failure: "the request does not specify a catalog"}
	}
	var mended []metadata.ObjectName
	err := m.o.Set.WaitApplied(ctx, q.GetIndex())
	if err == nil {
		mending := archive.Mending{Catalog: keys[0], Pieces: namesOf(keys[1:]), Replace: q.GetStep() == stepReplace}
		mended, err = m.o.Uploads.Mend(ctx, mending)
	}
	if err != nil {
		return &wire.PbCutAnswer{Failure: err.Error()}
	}
	return &wire.PbCutAnswer{Uploaded: true, Mended: pieceKeys(keys[0].Partition, mended)}
}
