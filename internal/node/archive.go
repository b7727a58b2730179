package node

import (
	"context"
	"sync/atomic"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/archivemetrics"
	"github.com/karstlog/karst/internal/archive/backup"
	"github.com/karstlog/karst/internal/archive/backup/restore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/provider"
	"github.com/karstlog/karst/internal/archive/tier/remote"
	"github.com/karstlog/karst/internal/archive/tier/upload"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/kctlapi"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// archiveParts holds a broker's components for tiering and backup. Without karst.store, all are
// nil.
type archiveParts struct {
	store    *nodeStore
	owner    *upload.StoreOwnerChecker
	reader   *remote.Reader
	uploader *upload.Uploader
	gate     backup.TxnGate
	deleted  *backup.PendingTopicDeletions
	backups  *backup.Service
	// builtBackups publishes backups to the reader, which starts before the backup service is
	// built.
	builtBackups atomic.Pointer[backup.Service]
}

// reportSuspectObject reports an object that appears to be lost; see
// backup.Service.ReportLostObject.
func (a *archiveParts) reportSuspectObject(k archive.ObjectKey) {
	if s := a.builtBackups.Load(); s != nil {
		s.ReportLostObject(k)
	}
}

// openArchive builds the archive components that the logs depend on. The metadata log must be open.
// It makes no request to the object store.
func (n *Node) openArchive(parts *components) (err error) {
	a := &n.archive
	if a.store, err = n.openStore(); err != nil || a.store == nil {
		return err
	}
	parts.onStop("store", func() error { a.store.Close(); return nil })
	a.owner = &upload.StoreOwnerChecker{
		Store: a.store, Image: n.quorum.Image, Interval: n.o.Config.Archive.TaskInterval, Logger: n.log,
		OnOwnerMismatch: func() { a.reportSuspectObject(archive.ObjectKey{}) },
	}
	a.reader = remote.New(remote.Options{
		Store: a.store, Memory: n.budget, Logger: n.log, Registry: n.registry, Failures: n.failures,
		OnLostObject: a.reportSuspectObject,
		Topic: func(id uuid.UUID) string {
			if t, ok := n.quorum.Image().TopicByID(id); ok {
				return t.Name
			}
			return id.String()
		},
		Pointer: func(id metadata.PartitionID) metadata.ArchivePointer {
			return metadata.ArchivesOf(n.quorum.Image()).Pointer(id.Topic, id.Partition)
		},
	})
	parts.start("reads from the object store", a.reader.Run, nil) // stops after the partitions
	return nil
}

// configure adds the object store's components to the options of the partitions.
func (a *archiveParts) configure(o *replica.Options) {
	if a.store != nil {
		o.Remote, o.OwnsStore = a.reader, func() bool { return a.owner.HaltReason() == nil }
	}
}

// buildArchive builds the archive components that depend on the partitions, and returns the
// handlers for kctl.
func (n *Node) buildArchive() *kctlapi.Archive {
	a := &n.archive
	if a.store == nil {
		return nil
	}
	a.uploader = upload.New(upload.Options{
		Self: n.id, Config: n.o.Config.Archive, Store: a.store, Owner: a.owner, Replicas: n.set,
		Propose: func(ctx context.Context, c metadata.Command) error { return n.quorum.Propose(ctx, c) },
		Image:   n.quorum.Image, Memory: n.budget, Wall: n.expiry.Timestamp, Now: n.expiry.Now,
		Logger: n.log, Registry: n.registry,
		Failures: n.failures, RetentionCheck: n.o.Config.Storage.RetentionCheckInterval, OnLostObject: a.reportSuspectObject,
	})
	a.backups = n.newBackups()
	a.builtBackups.Store(a.backups)
	return &kctlapi.Archive{
		Store: n.o.Config.Store.URL, Check: a.store.check, Backups: a.backups,
		Uploads: a.uploader.Status, Keys: a.store.EncryptionKeyIDs(),
	}
}

// start runs the archive components. They stop before the partitions do.
func (a *archiveParts) start(parts *components) {
	if a.store == nil {
		return
	}
	parts.start("object store ownership", a.owner.Run, nil)
	parts.start("uploads", a.uploader.Run, nil)
	parts.start("backups", a.backups.Run, nil)
}

// applySettings applies the archive settings that can change at run time.
func (a *archiveParts) applySettings(c config.Archive) {
	if a.store != nil {
		a.uploader.SetUploadRateLimit(c.CopyBytesPerSecond)
		a.uploader.SetBackupRetention(c.BackupRetention)
		a.reader.SetFetchRateLimit(c.FetchBytesPerSecond)
	}
}

// archiveMetrics exports as metrics the archive status that the broker reports to kctl.
func (n *Node) archiveMetrics(kctl *kctlapi.Handlers) archivemetrics.Collector {
	return func() kctlmsg.ArchiveStatus {
		if n.phase.Load() != nil {
			return kctlmsg.ArchiveStatus{} // the node is starting or stopping
		}
		return kctl.DescribeArchive(kctlmsg.DescribeArchiveRequest{})
	}
}

// newRestores builds the restore service. Call it after newMirrors and buildArchive. A broker
// without an object store has the service too, because a restore request can name the store to
// read.
func (n *Node) newRestores() *restore.Service {
	o := restore.Options{
		Self: n.id, Quorum: n.quorum, Cluster: n.cluster, Replicas: n.set, Peers: n.newPool(), Groups: n.mirrors.metaSync,
		Open: func(url string) (*objstore.Client, error) {
			return provider.OpenReadOnly(url, n.o.Static, n.logStoreWarning)
		},
		Retained: n.retained, Levels: n.cluster.SupportedLevels, AbortTxn: n.txns.Abort,
		Wall: n.expiry.Timestamp, Logger: n.log,
	}
	if a := &n.archive; a.store != nil {
		o.Store, o.StoreURL, o.WriteBackup = a.store, n.o.Config.Store.URL, a.backups.WriteInterim
		o.Halted, o.WakeUploader, o.DataObjectBytes = a.owner.HaltReason, a.uploader.Wake, n.o.Config.Archive.DataObjectBytes
	}
	return restore.New(o)
}
