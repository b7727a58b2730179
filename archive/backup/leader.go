package backup

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/txn"
)

// The steps through which the controller takes each broker. Their values are sent. A leader keeps
// its offsets until the last step, so the steps within the hold carry nothing per partition.
const (
	stepBacklog  = 1 // only asks; it belongs to no cut
	stepBegin    = 2 // pauses the uploads, so that none passes the cut
	stepInternal = 3 // cuts the internal topics
	stepOthers   = 4
	stepUpload   = 5 // cuts the schemas, and is repeated until the answer has the reports
	stepAbandon  = 6
)

const (
	// lease is how long a broker keeps its uploads paused without a call from the controller.
	lease = 15 * time.Second
	// uploadWait is how long stepUpload waits before it answers.
	uploadWait = time.Second
	// uploadTime is the most that a leader uploads for one cut.
	uploadTime = 30 * time.Minute
)

var errNoCut = errors.New("it has given up this cut")

// Uploads is the uploader of the partitions that this broker leads.
type Uploads interface {
	// Backlog is how many bytes of backed-up partitions are not archived, in all and at most in one.
	Backlog() (total, largest int64)
	// Pause starts no upload of a backed-up partition until resume is called.
	Pause() (resume func())
	// UploadTo returns when each partition's pointer ends at its target, or cannot.
	UploadTo(context.Context, []archive.Target) []error
}

// leader is a broker's part in cuts, as the leader of partitions.
type leader struct {
	o      *Options
	begun  chan *leaderCut
	mu     sync.Mutex
	active *leaderCut // or the last one
}

// leaderCut is one cut on one broker. mu guards parts until upload is closed.
type leaderCut struct {
	id     uint64
	resume func()
	called chan struct{} // renews the lease
	// The first two are closed when the upload is to begin, and when the cut is abandoned. done is
	// closed when the uploads go on again; reports is then set, unless the cut was given up.
	upload, abandoned, done chan struct{}
	startUpload, abandon    func()
	cutSchemas              sync.Once
	reports                 []*wire.PbCutReport

	mu    sync.Mutex
	parts []cutPart

	deletions deletions
}

type cutPart struct {
	archive.Report
	partition *replica.Partition
	step      int32 // that cuts it
	purgeable bool
}

// run uploads for one cut after the other.
func (l *leader) run(ctx context.Context) {
	for {
		select {
		case c := <-l.begun:
			l.runCut(ctx, c)
		case <-ctx.Done():
			return
		}
	}
}

// runCut waits until a cut is uploaded or given up, and then lets the uploads go on.
func (l *leader) runCut(ctx context.Context, c *leaderCut) {
	defer close(c.done)
	defer c.resume()
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watching.Go(func() {
		defer cancel()
		for expiry := time.NewTimer(lease); ; expiry.Reset(lease) {
			select {
			case <-c.called:
				continue
			case <-expiry.C:
			case <-c.abandoned:
			case <-ctx.Done():
			}
			return
		}
	})
	watching.Go(func() {
		tick.Sleep(ctx.Done(), maxDeletionDelay)
		c.deletions.release()
	})
	select {
	case <-c.upload:
		c.reports = l.uploadTo(ctx, c)
	case <-ctx.Done():
	}
}

// serve takes one step. It waits for a second or so at most.
func (l *leader) serve(ctx context.Context, q *wire.PbCutStep) *wire.PbCutAnswer {
	a := &wire.PbCutAnswer{}
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	err := l.o.Set.WaitApplied(ctx, q.GetIndex())
	if err == nil {
		err = l.step(ctx, q, a)
	}
	if err != nil {
		a.Failure = err.Error()
	} else if q.GetStep() == stepBacklog || q.GetStep() == stepUpload && !a.GetUploaded() {
		a.BacklogBytes, a.LargestBacklogBytes = l.o.Uploads.Backlog()
	}
	return a
}

func (l *leader) step(ctx context.Context, q *wire.PbCutStep, a *wire.PbCutAnswer) error {
	switch q.GetStep() {
	case stepBacklog:
		return nil
	case stepBegin:
		return l.begin(ctx, q.GetCut())
	}
	l.mu.Lock()
	c := l.active
	l.mu.Unlock()
	if c == nil || c.id != q.GetCut() {
		return errNoCut
	}
	select {
	case c.called <- struct{}{}:
	default:
	}
	switch q.GetStep() {
	case stepInternal, stepOthers:
		c.read(l.o.Quorum.Image, q.GetStep())
	case stepUpload:
		c.cutSchemas.Do(func() { c.read(l.o.Quorum.Image, stepUpload) })
		c.startUpload()
		select {
		case <-c.done:
			a.Uploaded, a.Reports = true, c.reports
			if c.reports == nil {
				return errNoCut
			}
		case <-time.After(uploadWait):
		case <-ctx.Done():
			return ctx.Err()
		}
	default:
		c.abandon()
	}
	return nil
}

// begin replaces the cut before, whose controller may be gone.
func (l *leader) begin(ctx context.Context, id uint64) error {
	c := &leaderCut{
		id: id, resume: l.o.Uploads.Pause(), parts: l.ledPartitions(), called: make(chan struct{}, 1),
		upload: make(chan struct{}), abandoned: make(chan struct{}), done: make(chan struct{}),
	}
	c.startUpload, c.abandon = sync.OnceFunc(func() { close(c.upload) }), sync.OnceFunc(func() { close(c.abandoned) })
	l.mu.Lock()
	before := l.active
	l.active = c
	l.mu.Unlock()
	if before != nil {
		before.abandon()
	}
	select {
	case l.begun <- c:
		return nil
	case <-ctx.Done():
		c.resume()
		c.deletions.release()
		close(c.done)
		return ctx.Err()
	}
}

// ledPartitions returns the backed-up partitions that this broker leads.
func (l *leader) ledPartitions() (parts []cutPart) {
	im := l.o.Set.Image()
	skip := beingRestored(im)
	for t := range im.Topics() {
		for i := range t.Partitions {
			if t.Partitions[i].Leader != l.o.Self || skip[t.ID] {
				continue
			}
			if p, err := l.o.Set.ByID(t.ID, int32(i)); err == nil && p.Settings().Topic.Archive.Backup {
				part := cutPart{partition: p, step: stepOf(p), purgeable: purgeable(p)}
				part.Topic, part.Partition, part.Epoch = t.ID, int32(i), t.Partitions[i].LeaderEpoch
				part.Failure = "its leader was not asked in time"
				parts = append(parts, part)
			}
		}
	}
	return parts
}

// stepOf says when a partition is cut. The registry's topic comes last, so that the point has the
// schema of each of its records. No transaction writes to it, so it needs no hold.
func stepOf(p *replica.Partition) int32 {
	switch {
	case metadata.IsInternal(p.Topic()):
		return stepInternal
	case p.Settings().Topic.Schemas.Owner:
		return stepUpload
	}
	return stepOthers
}

// read cuts the topics of a step. It loads no log but those with kept decisions, which their leader
// looks at anyway.
func (c *leaderCut) read(image func() *metadata.Image, step int32) {
	kept := map[metadata.PartitionID][]txn.Log{}
	for k := range metadata.LedgerOf(image()).All() {
		for _, p := range k.Partitions {
			for i, d := range p.Decisions {
				id := metadata.PartitionID(p.At)
				if i == 0 || d.ProducerID != p.Decisions[i-1].ProducerID {
					kept[id] = append(kept[id], txn.Log{ID: k.ID, At: p.At, ProducerID: d.ProducerID})
				}
			}
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.parts {
		if p := &c.parts[i]; p.step == step {
			p.Failure = ""
			if err := p.read(image, kept[p.PartitionID]); err != nil {
				p.Failure = err.Error()
			}
		}
	}
}

func (p *cutPart) read(image func() *metadata.Image, kept []txn.Log) (err error) {
	for _, l := range kept {
		if l.Guard, err = p.partition.TxnGuard(l.ProducerID); err != nil {
			return err
		}
		l.Image = image()
		if _, lost := l.Lost(); lost {
			return errors.New("a transaction's marker was lost, and is not written again yet")
		}
	}
	e, err := p.partition.ConfirmedEnds(p.Epoch)
	at := archive.Position{HighWatermark: e.HighWatermark, End: e.End, Behind: e.Behind != nil, Kept: len(kept) > 0}
	p.Start, p.End = e.Start, at.CutAt()
	return err
}

// uploadTo returns the reports, or nil if the cut was given up.
func (l *leader) uploadTo(ctx context.Context, c *leaderCut) []*wire.PbCutReport {
	c.mu.Lock()
	parts := c.parts
	c.parts = nil // a late step finds nothing to change
	c.mu.Unlock()
	var targets []archive.Target
	var of []*cutPart
	for _, first := range []bool{true, false} { // deletions do not wait for long
		for i := range parts {
			if parts[i].Failure == "" && parts[i].purgeable == first {
				targets, of = append(targets, parts[i].Target), append(of, &parts[i])
			}
		}
	}
	limited, cancel := context.WithTimeout(ctx, uploadTime)
	defer cancel()
	errs := l.o.Uploads.UploadTo(limited, targets)
	if ctx.Err() != nil {
		return nil
	}
	pointers := metadata.ArchivesOf(l.o.Quorum.Image())
	for i, p := range of {
		p.Pointer = pointers.Pointer(p.Topic, p.Partition)
		if errs[i] != nil {
			p.Failure = errs[i].Error()
		} else if p.purged() {
			p.Failure = "records were deleted from it before they were in the backup"
		}
	}
	reports := make([]*wire.PbCutReport, len(parts))
	for i := range parts {
		reports[i] = reportToProto(&parts[i].Report)
	}
	return reports
}

// purged reports whether DeleteRecords has taken records of the cut.
func (p *cutPart) purged() bool {
	return p.purgeable && p.Start < p.End && p.Pointer.Start > p.Start
}
