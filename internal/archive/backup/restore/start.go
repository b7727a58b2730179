package restore

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// start does the work of Start. It calls report with each step that may take long.
func (s *Service) start(ctx context.Context, q kctlmsg.RestoreRequest, report func(step string),
) (a kctlmsg.RestorePlan, err error) {
	if q.From, err = s.otherStoreURL(q.From); err != nil {
		return a, err
	}
	if err := plan.ValidateRequest(q); err != nil {
		return a, err
	}
	if err := s.o.Quorum.Barrier(ctx); err != nil {
		return a, err
	}
	if last := metadata.RestoreOf(s.o.Quorum.Image()); last.InProgress() || last != nil && last.ID == q.ID {
		a, err = s.joinRestore(ctx, last, q)
	} else {
		begin := s.begin
		if q.Deleted != "" {
			begin = s.beginUndelete
		}
		a, err = begin(ctx, q, report)
		// A proposal that is repeated after a change of controller finds its own restore under way.
		if begun := metadata.RestoreOf(s.o.Quorum.Image()); err != nil && begun != nil && begun.ID == q.ID {
			a, err = s.joinRestore(ctx, begun, q)
		}
	}
	a.Store = cmp.Or(q.From, s.o.StoreURL)
	return a, err
}

// otherStoreURL validates the URL of the store that a request names. It returns the URL, or "" if
// that is the cluster's own store.
func (s *Service) otherStoreURL(url string) (string, error) {
	if url == "" {
		return "", nil
	}
	at, err := config.ParseStoreLocation(url)
	if err != nil {
		return "", &controller.RequestError{Reason: "--from: " + err.Error()}
	}
	if own, err := config.ParseStoreLocation(s.o.StoreURL); err == nil && own == at {
		return "", nil
	}
	return url, nil
}

func (s *Service) begin(ctx context.Context, q kctlmsg.RestoreRequest, report func(step string),
) (kctlmsg.RestorePlan, error) {
	src, err := s.openStore(q.From)
	if err != nil {
		return kctlmsg.RestorePlan{}, err
	}
	defer src.close()
	q.ID = cmp.Or(q.ID, rand.Text())
	in := plan.Input{Request: q, HasStore: s.o.Store != nil, NowMillis: s.o.Wall().UnixMilli(), NewRandomInputs: randomChoices}
	if s.canUpload() || q.TakeOver {
		in.DataObjectBytes = s.o.DataObjectBytes
	}
	if err := newChooser(src, q).readPlanInput(ctx, &in); err != nil {
		return kctlmsg.RestorePlan{}, err
	}
	if q.TakeOver {
		owner, _, err := src.readOwner(ctx, q.Partial)
		in.OwnerGeneration = owner.Generation
		if err == nil {
			_, err = s.decide(ctx, in, true) // report other errors before waiting for the owner's heartbeat
		}
		if err == nil {
			report("checking for up to 30 s whether the object store's owner is still running; --owner-is-gone skips " +
				"this check")
			err = s.checkOwnerIsGone(ctx, owner, &in)
		}
		if err != nil {
			return kctlmsg.RestorePlan{}, err
		}
	}
	report("recording the restore in the metadata")
	p, err := s.decide(ctx, in, q.DryRun)
	if err == nil && !q.DryRun {
		s.o.Logger.Info("restore begins", "point", archive.FormatObjectName(src.NewestBackup().Name), "topics", len(p.Topics))
	}
	p.ID, p.Backup = q.ID, backupstore.HeaderToMessage(src.NewestBackup().BackupHeader)
	return p.RestorePlan, err
}

// decide plans a restore on the current metadata, and begins it unless dry is set.
func (s *Service) decide(ctx context.Context, in plan.Input, dry bool) (plan.Plan, error) {
	return s.decideWith(ctx, in, dry, plan.Make)
}

func (s *Service) decideWith(ctx context.Context, in plan.Input, dry bool, makePlan func(plan.Input) (plan.Plan, error),
) (p plan.Plan, _ error) {
	err := s.o.Cluster.ProposeDecision(ctx, func(v controller.View) (_ metadata.Command, err error) {
		if last := metadata.RestoreOf(v.Image); last.InProgress() {
			return nil, busyError(last)
		}
		in.View = v
		if p, err = makePlan(in); err != nil || dry {
			return nil, err
		}
		return p.Begin, nil
	})
	return p, err
}

func randomChoices() controller.TopicRandomness {
	id, _ := uuid.New(rand.Reader) // crypto/rand does not fail
	return controller.TopicRandomness{ID: id, Start: binary.BigEndian.Uint64(id[8:])}
}

func busyError(r *metadata.Restore) error {
	what, state := "the cluster", "is in progress; wait for it to finish"
	if r.IsUndelete() { // the user may not be authorized to see its name
		what = "another deleted topic"
	} else if !r.WholeCluster {
		what = "topic " + r.Topics[0].Name
	}
	if !r.IsRunning() {
		state = "has failed; resume it with kctl backup restore --resume"
	}
	return archive.Rejectedf("the restore of %s %s, or cancel it", what, state)
}

// joinRestore handles a request that arrives while the restore r exists. If the request asks for
// the same restore, joinRestore returns its plan, and resumes it if it has failed. Any other
// request is rejected.
func (s *Service) joinRestore(ctx context.Context, r *metadata.Restore, q kctlmsg.RestoreRequest,
) (kctlmsg.RestorePlan, error) {
	if r.IsUndelete() || q.Deleted != "" {
		return s.joinUndelete(r, q)
	}
	src, err := s.reopenBackups(ctx, r)
	if err != nil {
		return kctlmsg.RestorePlan{}, err
	}
	defer src.close()
	if r.ID != q.ID && !src.matches(ctx, r, q) {
		return kctlmsg.RestorePlan{}, busyError(r)
	}
	a := kctlmsg.RestorePlan{ID: r.ID, Backup: backupstore.HeaderToMessage(src.NewestBackup().BackupHeader), Resumed: r.ID != q.ID}
	a.Topics, a.Notes = src.RestoredTopics(r, s.o.Quorum.Image()), notesOf(r.Notes...)
	if q.DryRun || r.IsRunning() || !r.InProgress() {
		return a, nil
	}
	next := *r
	next.Failure, next.Attempt, next.SkipUnreadable = metadata.RestoreNote{}, r.Attempt+1, r.SkipUnreadable || q.Partial
	return a, s.o.Quorum.Propose(ctx, metadata.AlterRestore{Restore: next})
}

// matches reports whether the request q asks for the restore r, whose backups s has read. A request
// that names no backup or time still matches if newer backups have been made since r began.
func (s *backupReader) matches(ctx context.Context, r *metadata.Restore, q kctlmsg.RestoreRequest) bool {
	if r.WholeCluster != (q.Topic == "") || (r.Generation != 0) != q.TakeOver || r.From != q.From {
		return false
	}
	t, ok := s.Topic(q.Topic)
	if !r.WholeCluster && (!ok || t.ID != r.Topics[0].Source || cmp.Or(q.As, q.Topic) != r.Topics[0].Name) {
		return false
	}
	if q.Backup == "" && q.AtMs == 0 {
		return r.NextBackup == ""
	}
	asked := newChooser(&backupReader{store: s.store}, q)
	return asked.choose(ctx) == nil && asked.ToRestoreSource(q.From) == r.RestoreSource
}

// Cancel ends a restore that has opened no topic yet, and deletes its topics. Cancelling a takeover
// also releases the ownership of the object store. Otherwise the backups of this empty cluster
// would replace the old cluster's, which are still needed.
func (s *Service) Cancel(ctx context.Context, q kctlmsg.CancelRestoreRequest) (a kctlmsg.CancelledRestore, err error) {
	err = s.o.Cluster.ProposeDecision(ctx, func(v controller.View) (metadata.Command, error) {
		r := metadata.RestoreOf(v.Image)
		switch named := r != nil && (q.ID == "" || q.ID == r.ID); {
		case named && q.ID != "" && r.Phase == metadata.RestorePhaseCancelled:
			// The cancellation has succeeded already. The client repeats it because the response was lost.
			return nil, nil
		case !named || !r.InProgress():
			return nil, archive.NotFoundf("no such restore is in progress")
		case r.Phase != metadata.RestorePhaseIngesting:
			return nil, archive.Rejectedf("the restore can no longer be cancelled, because it has copied all data " +
				"and its topics may already contain new records")
		}
		c := metadata.AlterRestore{Restore: *r}
		a.Topics = s.cancel(v.Image, &c)
		if q.DryRun {
			return nil, nil
		}
		return c, nil
	})
	if err == nil {
		// Wait until this broker's clients no longer see the topics. The restore is cancelled even
		// if the wait times out.
		_ = s.o.Replicas.WaitApplied(ctx, s.o.Quorum.Image().Index())
	}
	return a, err
}

// cancel turns c into the command that cancels its restore, and returns the topics that it deletes.
func (s *Service) cancel(im *metadata.Image, c *metadata.AlterRestore) (deleted []string) {
	r := &c.Restore
	r.Phase, r.EndedMillis = metadata.RestorePhaseCancelled, s.o.Wall().UnixMilli()
	for _, t := range r.Topics {
		if _, ok := im.TopicByID(t.ID); ok {
			c.With, deleted = append(c.With, metadata.DeleteTopic{ID: t.ID}), append(deleted, t.Name)
		}
	}
	if r.Generation != 0 {
		c.With = append(c.With, metadata.ReleaseStoreOwnership{})
	}
	return deleted
}

// Status describes the last restore. It returns nil if there has been none, or if this broker is
// not the controller.
func (s *Service) Status() *kctlmsg.RestoreStatus {
	im := s.o.Quorum.Image()
	r := metadata.RestoreOf(im)
	if r == nil || !s.o.Quorum.IsLeader() {
		return nil
	}
	a := &kctlmsg.RestoreStatus{
		ID: r.ID, Backup: cmp.Or(r.NextBackup, r.Backup), StartedMs: r.StartedMillis, EndedMs: r.EndedMillis,
		Notes: notesOf(r.Notes...),
	}
	for _, l := range r.Lost {
		a.Lost = append(a.Lost, kctlmsg.LostOffsets{
			Topic: l.Topic, Partition: l.Partition, FirstOffset: l.Start, LastOffset: l.End - 1, Cause: l.Cause,
		})
	}
	for _, restored := range r.Topics {
		if t, ok := im.TopicByID(restored.ID); ok {
			a.Bytes, a.Partitions = a.Bytes+restored.Bytes, a.Partitions+len(t.Partitions)
		}
	}
	if !r.WholeCluster {
		a.Topic = r.Topics[0].Name
	}
	switch {
	case r.Phase == metadata.RestorePhaseDone:
		a.State = kctlmsg.RestoreDone
	case r.Phase == metadata.RestorePhaseCancelled:
		a.State = kctlmsg.RestoreCancelled
		if r.IsUndelete() && r.Failure.Text != "" {
			a.Errors = notesOf(r.Failure)
		}
	case !r.IsRunning():
		a.State, a.Errors, a.LeftBytes, a.Ingesting = kctlmsg.RestoreFailed, notesOf(r.Failure), -1, a.Partitions
	default:
		a.State, a.Step, a.LeftBytes, a.Ingesting = kctlmsg.RestoreRunning, stepIngest, -1, a.Partitions
		if at := s.running.Load(); at != nil && at.runningRestore(im) != nil {
			at.lastProgress.Load().copyToStatus(a)
		}
	}
	return a
}

func notesOf(notes ...metadata.RestoreNote) (shown []kctlmsg.Note) {
	for _, n := range notes {
		shown = append(shown, kctlmsg.Note(n))
	}
	return shown
}
