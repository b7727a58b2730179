package coordinator

import (
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/storage/producer"
)

// workWithFailoverGrace returns the taskhealth.Task for a job that fails during every failover, and
// that another broker may take over.
func workWithFailoverGrace(part taskhealth.Kind, owner taskhealth.Owner) taskhealth.Task {
	return taskhealth.Task{Kind: part, Owner: owner, Grace: taskhealth.FailoverGrace, Expiry: taskhealth.RetryExpiry}
}

// controllerRole is a taskhealth.Owner that lasts while this broker is the coordinator.
type controllerRole struct{ c *Coordinator }

func (r controllerRole) MirroringEnded() bool { return !r.c.o.Quorum.IsLeader() }

// incompleteTxn is a taskhealth.Owner that lasts while this broker has to complete a prepared
// transaction.
type incompleteTxn struct {
	controllerRole
	id       string
	revision uint64
}

func (u incompleteTxn) MirroringEnded() bool {
	t, ok := u.c.o.Quorum.Image().Txn(u.id)
	return !ok || t.Revision != u.revision || u.controllerRole.MirroringEnded()
}

// reportProposal records the result of a command that the coordinator has proposed in the
// background. A conflict with a concurrent change counts as a success, since it shows that the
// metadata log works.
func (c *Coordinator) reportProposal(err error) {
	if errors.As(err, new(*metadata.TxnConflictError)) {
		err = nil
	}
	c.o.Failures.Report(workWithFailoverGrace(taskhealth.KindTxnCoordinator, controllerRole{c}), err)
}

// reportMissingMarker records that a transaction cannot be completed, because a leader has not
// written its marker. A leaderless partition is not recorded here, because a separate health check
// reports it.
func (c *Coordinator) reportMissingMarker(im *metadata.Image, t *metadata.Txn, at metadata.TxnPartition, err error) {
	work := workWithFailoverGrace(taskhealth.KindTxnCoordinator, incompleteTxn{controllerRole{c}, t.ID, t.Revision})
	work.Topic, _ = partitionOf(im, at)
	work.Partition = at.Partition
	c.o.Failures.Report(work, fmt.Errorf("the partition leader has not confirmed the commit or abort: %w", err))
}

// leadership is a taskhealth.Owner that lasts while this broker leads a partition in one epoch.
type leadership struct {
	p     *replica.Partition
	epoch metadata.LeaderEpoch
}

func (l leadership) MirroringEnded() bool {
	_, err := l.p.OffsetBounds(l.epoch)
	return err != nil
}

// reportWrite records the result of a marker's append. A rejection because of the producer's state
// counts as a success, since it shows that the log works.
func (m *markerWriter) reportWrite(p *replica.Partition, err error) {
	if err != nil && (errors.As(err, new(*producer.EpochError)) || errors.As(err, new(*producer.TxnChangedError))) {
		err = nil
	}
	_, epoch := p.Leader()
	work := workWithFailoverGrace(taskhealth.KindTxnMarkers, leadership{p, epoch})
	work.Topic, work.Partition = p.Topic(), p.Index()
	m.failures.Report(work, err)
}
