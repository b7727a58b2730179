package node

import (
	"context"
	"path/filepath"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive/backup"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// newBackups builds the backup service. The object store, the partitions and the uploader must
// exist first.
func (n *Node) newBackups() *backup.Service {
	return backup.New(backup.Options{
		Self: n.id, Quorum: n.quorum, Set: n.set, Peers: n.newPool(), Gate: &n.archive.gate,
		Uploads: n.archive.uploader, Store: n.archive.store, Encrypted: n.o.Config.Store.Key != "", Deleted: n.archive.deleted,
		Wall: n.expiry.Timestamp, Now: n.expiry.Now, Logger: n.log, Registry: n.registry, Failures: n.failures,
	})
}

// watchDeletedTopics makes the metadata log report the topic deletions that need a backup.
func (n *Node) watchDeletedTopics(o *quorum.Options) {
	if n.o.Config.Store.URL == "" {
		return
	}
	dir := ""
	if o.Dir != "" {
		dir = filepath.Join(o.Dir, "deleted-topics")
	}
	deleted, err := backup.OpenPendingTopicDeletions(dir, n.o.Wall)
	if err != nil {
		n.log.Error("cannot load the list of deleted topics; a deleted topic may not be backed up", "err", err)
	}
	n.archive.deleted, o.OnDeletion = deleted, deleted.Observe
}

// afterBackup runs a deletion of records once no running backup needs them; see
// broker.Options.AfterBackup.
func (a *archiveParts) afterBackup(p *replica.Partition, deletion func()) {
	if a.backups == nil || !a.backups.DelayDeleteRecords(p, deletion) {
		deletion()
	}
}

// txnQuorum returns the metadata log for the transaction coordinator. With an object store it is
// wrapped, so that a backup can delay the ends of transactions while it fixes its offsets.
func (n *Node) txnQuorum() txncoordinator.Quorum {
	if n.archive.store == nil {
		return n.quorum
	}
	return gatedQuorum{n.quorum, &n.archive.gate}
}

type gatedQuorum struct {
	*quorum.Quorum
	gate *backup.TxnGate
}

func (q gatedQuorum) ProposeEach(ctx context.Context, cs []metadata.Command) []error {
	return q.gate.Propose(ctx, cs, q.Quorum.ProposeEach)
}

func (q gatedQuorum) ProposePair(ctx context.Context, first metadata.Command,
	second func(*metadata.Image, uint64) metadata.Command,
) (both bool, err error) {
	errs := q.gate.Propose(ctx, []metadata.Command{first}, func(ctx context.Context, _ []metadata.Command) []error {
		both, err = q.Quorum.ProposePair(ctx, first, second)
		return []error{err}
	})
	return both, errs[0]
}
