package backup

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// This file implements the inter-broker messages of the integrity check: any broker reports lost
// objects to the controller, and the controller asks replicas to upload them again. The messages
// are sent as additional steps of wire.BackupStepRPC.
const (
	stepReportLost = 7 // to the controller: these objects seem to be lost
	stepRepair     = 8 // uploads data objects under their original names; repeated until done
	stepReplace    = 9 // uploads new data objects in their place; repeated until done
)

const (
	// reportEvery is how many periods of remote.log.manager.task.interval.ms pass before a broker
	// reports the same object again. That is a minute by default.
	reportEvery = 12
	// maxReports bounds the objects that a broker reports in that time.
	maxReports = 1000
	// objectsPerRepairRequest bounds the size of a message.
	objectsPerRepairRequest = 2000
)

var errNoController = errors.New("there is no controller")

// reporter notifies the controller of the lost objects that this broker's readers and uploads
// encounter.
type reporter struct {
	wake chan struct{}
	mu   struct {
		sync.Mutex
		waiting []archive.ObjectKey
		seen    map[archive.ObjectKey]bool // the objects reported in the period that began at since
		since   time.Time
	}
}

// ReportLostObject reports an object of the cluster's archive that seems to be missing or corrupt.
// The zero key means the owner object. ReportLostObject does not block.
func (s *Service) ReportLostObject(k archive.ObjectKey) {
	r := &s.reporter
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.seen == nil || time.Since(r.mu.since) > reportEvery*s.taskInterval {
		r.mu.seen, r.mu.since = map[archive.ObjectKey]bool{}, time.Now()
	}
	if !r.mu.seen[k] && len(r.mu.seen) < maxReports && len(r.mu.waiting) < maxReports {
		r.mu.seen[k], r.mu.waiting = true, append(r.mu.waiting, k)
		timeutil.Wake(r.wake)
	}
}

// runReports sends the reports that ReportLostObject has queued, until ctx ends.
func (s *Service) runReports(ctx context.Context) {
	for r := &s.reporter; ; {
		select {
		case <-r.wake:
		case <-ctx.Done():
			return
		}
		r.mu.Lock()
		q := &wire.PbCutStep{Step: stepReportLost}
		for _, k := range r.mu.waiting {
			if k != (archive.ObjectKey{}) {
				q.Objects = append(q.Objects, k.String())
			}
		}
		r.mu.waiting = nil
		r.mu.Unlock()
		_ = s.report(ctx, q) // the next read or listing finds the loss again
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

// serveStep handles a step that another broker, or this one, has sent.
func (s *Service) serveStep(ctx context.Context, q *wire.PbCutStep) *wire.PbCutAnswer {
	switch q.GetStep() {
	case stepReportLost:
		t, err := s.controllerTerm()
		if err != nil {
			return &wire.PbCutAnswer{Failure: err.Error()}
		}
		var backup metadata.ObjectName
		if name, ok := archive.ParseObjectName(q.GetBackup()); ok {
			backup = name
		}
		t.checker.ReportLostObjects(backup, parseKeys(q.GetObjects()))
		return &wire.PbCutAnswer{}
	case stepRepair, stepReplace:
		return s.repairer.serve(ctx, q)
	}
	return s.leader.serveStep(ctx, q)
}

func parseKeys(texts []string) (keys []archive.ObjectKey) {
	for _, text := range texts {
		if k, ok := archive.ParseObjectKey(text); ok {
			keys = append(keys, k)
		}
	}
	return keys
}

func namesOf(keys []archive.ObjectKey) (names []metadata.ObjectName) {
	for _, k := range keys {
		names = append(names, k.Name)
	}
	return names
}

func dataObjectKeys(id metadata.PartitionID, names []metadata.ObjectName) (keys []string) {
	for _, name := range names {
		keys = append(keys, archive.DataObjectKey(id, name))
	}
	return keys
}

// requestRepair asks a broker to upload lost data objects again, and waits until it has finished.
func (t *term) requestRepair(ctx context.Context, to metadata.BrokerID, m archive.RepairRequest,
) (repaired []metadata.ObjectName, _ error) {
	for dataObjects := range slices.Chunk(m.DataObjects, objectsPerRepairRequest) {
		q := &wire.PbCutStep{
			Step: stepRepair, Cut: rand.Uint64(), Index: t.o.Quorum.Image().Index(),
			Objects: append([]string{m.Catalog.String()}, dataObjectKeys(m.Catalog.Partition, dataObjects)...),
		}
		if m.Replace {
			q.Step = stepReplace
		}
		for done := false; !done; {
			a, err := t.sendStep(ctx, to, q)
			if err != nil {
				return repaired, err
			}
			done, repaired = a.GetUploaded(), append(repaired, namesOf(parseKeys(a.GetMended()))...)
		}
	}
	return repaired, nil
}

// repairer runs a broker's uploads of lost data objects. They can take a long time, so they run in
// the background, and the controller polls for their results.
type repairer struct {
	o     *Options
	tasks *tasks.Group
	mu    sync.Mutex
	jobs  map[uint64]*repairJob // by the number that the controller has chosen
}

type repairJob struct {
	done       chan struct{}
	resp       *wire.PbCutAnswer // valid once done is closed
	lastPolled time.Time
}

func (m *repairer) serve(ctx context.Context, q *wire.PbCutStep) *wire.PbCutAnswer {
	j := m.findOrStart(q)
	select {
	case <-j.done:
		return j.resp
	case <-time.After(uploadWait):
		return &wire.PbCutAnswer{}
	case <-ctx.Done():
		return &wire.PbCutAnswer{Failure: ctx.Err().Error()}
	}
}

func (m *repairer) findOrStart(q *wire.PbCutStep) *repairJob {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.jobs, func(_ uint64, j *repairJob) bool { return time.Since(j.lastPolled) > lease })
	j := m.jobs[q.GetCut()]
	if j == nil {
		j = &repairJob{done: make(chan struct{}), resp: &wire.PbCutAnswer{Failure: "the broker is stopping"}}
		m.jobs[q.GetCut()] = j
		if !m.tasks.Go(func(ctx context.Context) {
			defer close(j.done)
			j.resp = m.run(ctx, q)
		}) {
			close(j.done)
		}
	}
	j.lastPolled = time.Now()
	return j
}

func (m *repairer) run(ctx context.Context, q *wire.PbCutStep) *wire.PbCutAnswer {
	keys := parseKeys(q.GetObjects())
	if len(keys) == 0 {
		return &wire.PbCutAnswer{Failure: "the request does not specify a catalog"}
	}
	var repaired []metadata.ObjectName
	err := m.o.Set.WaitApplied(ctx, q.GetIndex())
	if err == nil {
		request := archive.RepairRequest{Catalog: keys[0], DataObjects: namesOf(keys[1:]), Replace: q.GetStep() == stepReplace}
		repaired, err = m.o.Uploads.ReuploadLostObjects(ctx, request)
	}
	if err != nil {
		return &wire.PbCutAnswer{Failure: err.Error()}
	}
	return &wire.PbCutAnswer{Uploaded: true, Mended: dataObjectKeys(keys[0].Partition, repaired)}
}
