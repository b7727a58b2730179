package kctlapi

import (
	"context"
	"errors"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Archive holds the components of a broker that has an object store. The handlers check permissions
// and whether this broker is the controller, and they fill in each response's Failure, Broker and
// Store. Every context ends after kctlmsg.WorkerTimeout.
type Archive struct {
	Store string // the object store's URL, without secrets
	// Keys has the ids of the keys in karst.store.key.
	Keys []string
	// Uploads returns a status with the fields Halted and Topics set. It does not wait.
	Uploads func(kctlmsg.DescribeArchiveRequest) kctlmsg.ArchiveStatus
	Check   func(context.Context) []kctlmsg.StoreStep
	Backups Backups
}

// Backups creates and manages backups. List and Verify run on any broker, the rest on the
// controller.
type Backups interface {
	Status() kctlmsg.BackupStatus // does not wait
	List(context.Context, kctlmsg.ListBackupsRequest) (kctlmsg.BackupList, error)
	Verify(context.Context, kctlmsg.VerifyBackupRequest) (kctlmsg.VerifyBackupResponse, error)
	Create(context.Context, kctlmsg.CreateBackupRequest) (kctlmsg.CreatedBackup, error)
	Delete(context.Context, kctlmsg.DeleteBackupRequest) (kctlmsg.Backup, error)
	Claim(context.Context, kctlmsg.ClaimStoreRequest) (kctlmsg.ClaimStoreResponse, error)
}

// Restores runs restores. It also works on a broker without an object store, for requests that name
// a store.
type Restores interface {
	Status() *kctlmsg.RestoreStatus // does not wait; nil if there is none, or this is not the controller
	Start(context.Context, kctlmsg.RestoreRequest) (kctlmsg.RestorePlan, error)
	Cancel(context.Context, kctlmsg.CancelRestoreRequest) (kctlmsg.CancelledRestore, error)
}

// archiveAPIs returns the routes for tiering and backups. Requests that wait for the object store
// have their own workers, so that an unresponsive store delays no status request. A broker without
// an object store does not start those workers.
func (h *Handlers) archiveAPIs() []protocol.API {
	w, busy := h.MirrorWorkers, broker.ToKctlFailure(kctlmsg.ErrBusy)
	if h.StoreWorkers != nil {
		w = h.StoreWorkers
	}
	return []protocol.API{
		kctlmsg.DescribeArchive.QueuedAPIWithCall(h.Workers, kctlmsg.ArchiveStatus{Failure: busy}, h.describeArchive),
		kctlmsg.CheckObjectStore.QueuedAPI(w, kctlmsg.ObjectStoreCheck{Failure: busy}, h.checkStore),
		kctlmsg.ClaimStore.QueuedAPI(w, kctlmsg.ClaimStoreResponse{Failure: busy}, h.claimStore),
		kctlmsg.ListBackups.QueuedAPIWithCall(w, kctlmsg.BackupList{Failure: busy}, h.listBackups),
		kctlmsg.CreateBackup.QueuedAPI(w, kctlmsg.CreatedBackup{Failure: busy}, h.createBackup),
		kctlmsg.VerifyBackup.QueuedAPI(w, kctlmsg.VerifyBackupResponse{Failure: busy}, h.verifyBackup),
		kctlmsg.DeleteBackup.QueuedAPI(w, kctlmsg.DeletedBackup{Failure: busy}, h.deleteBackup),
		kctlmsg.StartRestore.QueuedAPI(w, kctlmsg.RestorePlan{Failure: busy}, h.startRestore),
		kctlmsg.CancelRestore.QueuedAPI(w, kctlmsg.CancelledRestore{Failure: busy}, h.cancelRestore),
	}
}

// DescribeArchive returns this broker's part of the status of tiering and backups, without applying
// ACLs.
func (h *Handlers) DescribeArchive(q kctlmsg.DescribeArchiveRequest) (a kctlmsg.ArchiveStatus) {
	if o := h.o.Archive; o != nil {
		a = o.Uploads(q)
		a.Encrypts, a.Keys = new(len(o.Keys) > 0), o.Keys
		defaults := h.o.Set.ConfigLayers(h.o.Quorum.Image(), "")
		backup, _ := defaults.TopicValue("karst.backup")
		a.Store, a.BackupDefault = o.Store, backup.Value == "true"
		if h.o.Quorum.IsLeader() {
			a.Backups = new(o.Backups.Status())
		}
	} else if replica.IsMissingObjectStore(h.o.Set) {
		a.HaltReason = "the broker has tiered or backed-up topics, but karst.store is not set"
	}
	a.Broker, a.Restore = int32(h.o.ID), h.o.Restores.Status()
	return a
}

func (h *Handlers) describeArchive(_ context.Context, c *protocol.Call, q kctlmsg.DescribeArchiveRequest) kctlmsg.ArchiveStatus {
	who := h.o.Authorizer.Caller(c)
	a := h.DescribeArchive(q)
	if q.Topic != "" && !who.MayDescribe(acl.Topic, q.Topic) {
		a.Topics = nil // an entry would reveal that the topic exists
	}
	hideArchive(&a, who)
	return a
}

func (h *Handlers) checkStore(ctx context.Context, _ kctlmsg.EmptyRequest) kctlmsg.ObjectStoreCheck {
	a := kctlmsg.ObjectStoreCheck{Broker: int32(h.o.ID)}
	a.Failure = h.withStore(func(o *Archive) error {
		a.Store, a.Steps = o.Store, o.Check(ctx)
		return nil
	})
	return a
}

func (h *Handlers) listBackups(ctx context.Context, c *protocol.Call, q kctlmsg.ListBackupsRequest,
) (a kctlmsg.BackupList) {
	failure := h.withStore(func(o *Archive) (err error) {
		a, err = o.Backups.List(ctx, q)
		a.Store = o.Store
		return err
	})
	a.Failure = failure
	who := h.o.Authorizer.Caller(c)
	for i, p := range a.Backups {
		a.Backups[i].Lagging = hideNotes(p.Lagging, who)
	}
	return a
}

// verifyBackup and the handlers below it do not filter names by ACLs: they require Alter on the
// cluster, with which a user can grant any permission anyway.
func (h *Handlers) verifyBackup(ctx context.Context, q kctlmsg.VerifyBackupRequest) (a kctlmsg.VerifyBackupResponse) {
	failure := h.withStore(func(o *Archive) (err error) {
		a, err = o.Backups.Verify(ctx, q)
		return err
	})
	a.Failure = failure
	return a
}

func (h *Handlers) createBackup(ctx context.Context, q kctlmsg.CreateBackupRequest) (a kctlmsg.CreatedBackup) {
	failure := h.asController(func(o *Archive) (err error) {
		a, err = o.Backups.Create(ctx, q)
		if failed := o.Backups.Status().Failed; a.Waiting != "" && len(failed) > 0 {
			a.Waiting += " (last error: " + failed[0].Text + ")" // an unresponsive store takes minutes to fail
		}
		return err
	})
	a.Failure = failure
	return a
}

func (h *Handlers) deleteBackup(ctx context.Context, q kctlmsg.DeleteBackupRequest) (a kctlmsg.DeletedBackup) {
	a.Failure = h.asController(func(o *Archive) (err error) {
		a.Backup, err = o.Backups.Delete(ctx, q)
		return err
	})
	return a
}

func (h *Handlers) claimStore(ctx context.Context, q kctlmsg.ClaimStoreRequest) (a kctlmsg.ClaimStoreResponse) {
	failure := h.asController(func(o *Archive) (err error) {
		a, err = o.Backups.Claim(ctx, q)
		a.Store = o.Store
		return err
	})
	a.Failure = failure
	return a
}

func (h *Handlers) startRestore(ctx context.Context, q kctlmsg.RestoreRequest) (a kctlmsg.RestorePlan) {
	err := h.checkController()
	if err == nil {
		a, err = h.o.Restores.Start(ctx, q)
	}
	if err == nil && q.As != "" {
		a.NewReaders = h.o.Authorizer.PrincipalsGainingRead(q.Topic, q.As)
	}
	a.Failure = storeFailure(err)
	return a
}

func (h *Handlers) cancelRestore(ctx context.Context, q kctlmsg.CancelRestoreRequest) (a kctlmsg.CancelledRestore) {
	err := h.checkController()
	if err == nil {
		a, err = h.o.Restores.Cancel(ctx, q)
	}
	a.Failure = storeFailure(err)
	return a
}

// withStore runs work if this broker has a store.
func (h *Handlers) withStore(work func(*Archive) error) kctlmsg.Failure {
	if h.o.Archive == nil {
		return storeFailure(archive.Rejectedf(
			"broker %d has no object store configured; start every broker with the same --store (karst.store)", h.o.ID))
	}
	return storeFailure(work(h.o.Archive))
}

// asController runs work if this broker has a store and is the controller.
func (h *Handlers) asController(work func(*Archive) error) kctlmsg.Failure {
	return h.withStore(func(o *Archive) error {
		if err := h.checkController(); err != nil {
			return err
		}
		return work(o)
	})
}

// checkController returns an error unless this broker is the controller.
func (h *Handlers) checkController() error {
	if !h.o.Quorum.IsLeader() {
		return &quorum.NotLeaderError{Leader: metadata.NoBroker}
	}
	return nil
}

func storeFailure(err error) kctlmsg.Failure {
	throttled := errors.Is(err, objstore.ErrThrottled)
	if errors.Is(err, context.DeadlineExceeded) { // ToKctlFailure would blame the metadata log
		err = &archive.TimeoutError{Reason: err.Error()}
	}
	f := broker.ToKctlFailure(err)
	if throttled {
		f.Cause = kctlmsg.CauseStoreThrottled
	}
	return f
}
