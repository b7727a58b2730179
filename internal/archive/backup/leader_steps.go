package backup

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/txn"
)

// The steps of a backup attempt, which the controller sends to each broker. The numbers are part of
// the inter-broker protocol. A leader reports its offsets only in stepUpload, so the messages stay
// small while transactions are blocked.
const (
	stepBacklog  = 1 // asks how many bytes are pending upload; not part of an attempt
	stepBegin    = 2 // pauses the periodic uploads, so that none passes the backup's end offsets
	stepInternal = 3 // chooses the offsets in the internal topics
	stepOthers   = 4 // chooses the offsets in the users' topics
	stepUpload   = 5 // chooses the schema topic's offsets and uploads; repeated until that is done
	stepAbandon  = 6 // abandons the attempt, and resumes the periodic uploads
)

const (
	// lease is how long a broker keeps its uploads paused without a call from the controller.
	lease = 15 * time.Second
	// uploadWait is how long a leader waits for its uploads in one stepUpload before it responds.
	uploadWait = time.Second
	// uploadTimeout is the longest time for which a leader uploads for one backup.
	uploadTimeout = 30 * time.Minute
)

var errNoAttempt = errors.New("the broker abandoned this backup attempt")

// Uploader uploads the partitions that this broker leads.
type Uploader interface {
	// BacklogBytes returns how many bytes of backed-up partitions wait for upload: in total, and in
	// the partition that has most.
	BacklogBytes() (total, largest int64)
	// PauseBackupUploads keeps periodic uploads of backed-up partitions from starting until resume
	// is called.
	PauseBackupUploads() (resume func())
	// UploadToOffsets uploads each partition exactly up to its target offset. It returns an error,
	// or nil, for each target.
	UploadToOffsets(context.Context, []archive.UploadTarget) []error
	// ReuploadLostObjects uploads lost data objects again from this broker's replica, which need
	// not be the leader. It returns those that it has stored under their original names.
	ReuploadLostObjects(context.Context, archive.RepairRequest) ([]metadata.ObjectName, error)
}

// leader performs a broker's part of a backup attempt, for the partitions that the broker leads.
//
// It serves one attempt at a time, and a new attempt replaces the previous one. From stepBegin on,
// the periodic uploads are paused, because an archive that has passed the chosen offset could no
// longer end there. The controller may fail at any step, so the pause is only a lease, which each
// of the controller's calls renews. The upload can take minutes, so it runs in the background, and
// the controller polls for its result.
type leader struct {
	o      *Options
	begun  chan *leaderAttempt
	mu     sync.Mutex
	active *leaderAttempt // the running attempt at a backup, or the last attempt if none is running
}

// leaderAttempt is one broker's state for one attempt at a backup. mu guards the field parts until the
// channel upload is closed.
type leaderAttempt struct {
	id     uint64
	resume func()
	called chan struct{} // signals a call from the controller, which renews the lease
	// upload is closed when the upload is to begin, and abandoned is closed when the attempt is
	// abandoned. done is closed when the periodic uploads have resumed. By then reports is set,
	// unless the attempt was abandoned.
	upload, abandoned, done chan struct{}
	startUpload, abandon    func()
	chooseSchemaOffsets     sync.Once
	reports                 []*wire.PbCutReport

	mu    sync.Mutex
	parts []attemptPartition

	deletions delayedDeletions
}

type attemptPartition struct {
	archive.UploadReport
	partition *replica.Partition
	step      int32 // the step in which this partition's offset is chosen
	purgeable bool
}

// run serves the controller's attempts at a backup, one after the other.
func (l *leader) run(ctx context.Context) {
	for {
		select {
		case c := <-l.begun:
			l.runAttempt(ctx, c)
		case <-ctx.Done():
			return
		}
	}
}

// runAttempt waits until the controller asks for the backup's upload, and then uploads. It stops early
// if the attempt is abandoned or its lease expires. At the end it resumes the periodic uploads.
func (l *leader) runAttempt(ctx context.Context, c *leaderAttempt) {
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
		timeutil.Sleep(ctx.Done(), maxDeletionDelay)
		c.deletions.release()
	})
	select {
	case <-c.upload:
		c.reports = l.uploadToEndOffsets(ctx, c)
	case <-ctx.Done():
	}
}

// serveStep executes one step of a backup for the controller. It does not wait for a long upload,
// but responds that the upload is not finished.
func (l *leader) serveStep(ctx context.Context, q *wire.PbCutStep) *wire.PbCutAnswer {
	a := &wire.PbCutAnswer{}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := l.o.Set.WaitApplied(ctx, q.GetIndex())
	if err == nil {
		err = l.step(ctx, q, a)
	}
	if err != nil {
		a.Failure = err.Error()
	} else if q.GetStep() == stepBacklog || q.GetStep() == stepUpload && !a.GetUploaded() {
		a.BacklogBytes, a.LargestBacklogBytes = l.o.Uploads.BacklogBytes()
	}
	return a
}

func (l *leader) step(ctx context.Context, q *wire.PbCutStep, a *wire.PbCutAnswer) error {
	switch q.GetStep() {
	case stepBacklog:
		return nil
	case stepBegin:
		return l.beginAttempt(ctx, q.GetCut())
	}
	l.mu.Lock()
	c := l.active
	l.mu.Unlock()
	if c == nil || c.id != q.GetCut() {
		return errNoAttempt
	}
	timeutil.Wake(c.called)
	switch q.GetStep() {
	case stepInternal, stepOthers:
		c.chooseOffsets(l.o.Quorum.Image, q.GetStep())
	case stepUpload:
		c.chooseSchemaOffsets.Do(func() { c.chooseOffsets(l.o.Quorum.Image, stepUpload) })
		c.startUpload()
		select {
		case <-c.done:
			a.Uploaded, a.Reports = true, c.reports
			if c.reports == nil {
				return errNoAttempt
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

// beginAttempt starts an attempt at a backup on this broker. It abandons the previous attempt, whose
// controller may be gone.
func (l *leader) beginAttempt(ctx context.Context, id uint64) error {
	c := &leaderAttempt{
		id: id, resume: l.o.Uploads.PauseBackupUploads(), parts: l.ledPartitions(), called: make(chan struct{}, 1),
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
func (l *leader) ledPartitions() (parts []attemptPartition) {
	im := l.o.Set.Image()
	skip := beingRestored(im)
	for t := range im.Topics() {
		for i := range t.Partitions {
			if t.Partitions[i].Leader != l.o.Self || skip[t.ID] {
				continue
			}
			if p, err := l.o.Set.ByID(t.ID, int32(i)); err == nil && p.Settings().Topic.Archive.Backup {
				part := attemptPartition{partition: p, step: offsetStepOf(p), purgeable: purgeable(p)}
				part.Topic, part.Partition, part.Epoch = t.ID, int32(i), t.Partitions[i].LeaderEpoch
				part.Failure = "timed out before the partition's leader was asked for the backup's end offset"
				parts = append(parts, part)
			}
		}
	}
	return parts
}

// offsetStepOf returns the step in which a partition's offset is chosen. The schema registry's topic
// comes last, so that the backup has the schema of every record in it. No transaction writes to
// that topic, so transactions need not be held back for it.
func offsetStepOf(p *replica.Partition) int32 {
	switch {
	case metadata.IsInternal(p.Topic()):
		return stepInternal
	case p.Settings().Topic.Schemas.Owner:
		return stepUpload
	}
	return stepOthers
}

// chooseOffsets chooses the backup's end offset in each partition that belongs to step. An idle log
// is loaded only if the metadata holds a transaction's outcome for its partition, because the
// transaction's marker must then be checked.
func (c *leaderAttempt) chooseOffsets(image func() *metadata.Image, step int32) {
	outcomes := map[metadata.PartitionID][]txn.ProducerView{}
	for k := range metadata.UnsyncedTxnsOf(image()).All() {
		for _, p := range k.Partitions {
			for i, d := range p.Decisions {
				id := metadata.PartitionID(p.At)
				if i == 0 || d.ProducerID != p.Decisions[i-1].ProducerID {
					outcomes[id] = append(outcomes[id], txn.ProducerView{ID: k.ID, At: p.At, ProducerID: d.ProducerID})
				}
			}
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.parts {
		if p := &c.parts[i]; p.step == step {
			p.Failure = ""
			if err := p.chooseOffset(image, outcomes[p.PartitionID]); err != nil {
				p.Failure = err.Error()
			}
		}
	}
}

func (p *attemptPartition) chooseOffset(image func() *metadata.Image, outcomes []txn.ProducerView) (err error) {
	for _, l := range outcomes {
		if l.Guard, err = p.partition.ProducerTxnState(l.ProducerID); err != nil {
			return err
		}
		l.Image = image()
		if _, lost := l.DecisionOfLostMarker(); lost {
			return errors.New("a transaction's commit or abort marker was lost and has not been rewritten yet")
		}
	}
	e, err := p.partition.ConfirmedOffsetBounds(p.Epoch)
	at := archive.LeaderLogPosition{
		HighWatermark: e.HighWatermark, End: e.End,
		HighWatermarkMayLag: e.HighWatermarkErr != nil, HasTxnOutcome: len(outcomes) > 0,
	}
	p.Start, p.End = e.Start, at.BackupEndOffset()
	return err
}

// uploadToEndOffsets uploads the partitions up to their chosen offsets. It returns a report for
// each partition, or nil if the attempt was abandoned.
func (l *leader) uploadToEndOffsets(ctx context.Context, c *leaderAttempt) []*wire.PbCutReport {
	c.mu.Lock()
	parts := c.parts
	c.parts = nil // so that a step that arrives late cannot change the offsets
	c.mu.Unlock()
	var targets []archive.UploadTarget
	var of []*attemptPartition
	for _, first := range []bool{true, false} {
		// Partitions that lose records only through DeleteRecords are uploaded first, because those
		// requests are delayed only briefly.
		for i := range parts {
			if parts[i].Failure == "" && parts[i].purgeable == first {
				targets, of = append(targets, parts[i].UploadTarget), append(of, &parts[i])
			}
		}
	}
	limited, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()
	errs := l.o.Uploads.UploadToOffsets(limited, targets)
	if ctx.Err() != nil {
		return nil
	}
	pointers := metadata.ArchivesOf(l.o.Quorum.Image())
	for i, p := range of {
		p.Pointer = pointers.Pointer(p.Topic, p.Partition)
		if errs[i] != nil {
			p.Failure = errs[i].Error()
		} else if p.lostToDeleteRecords() {
			p.Failure = "records were deleted from the partition before they were backed up"
		}
	}
	reports := make([]*wire.PbCutReport, len(parts))
	for i := range parts {
		reports[i] = reportToProto(&parts[i].UploadReport)
	}
	return reports
}

// lostToDeleteRecords reports whether DeleteRecords has removed records of the backup before they
// were uploaded.
func (p *attemptPartition) lostToDeleteRecords() bool {
	return p.purgeable && p.Start < p.End && p.Pointer.Start > p.Start
}
