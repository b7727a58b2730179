package cluster

import (
	"context"
	"encoding/binary"
	"io"
	"log/slog"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Admin implements administrative operations on topics, settings, reassignments, elections, brokers
// and security. It works on any broker, not only the controller, because each command carries its
// own precondition. AutoCreateTopics and CreateTopicAsync require Cluster.Run.
type Admin struct {
	log     *metadataLog
	member  *Member
	loop    *controllerLoop
	peers   PeerCaller // nil on a standalone broker
	auto    *autoCreator
	random  io.Reader
	logger  *slog.Logger
	metrics *metrics
}

func newAdmin(o Options, loop *controllerLoop, counts *metrics) *Admin {
	return &Admin{
		log: loop.log, member: loop.member, loop: loop, peers: o.Peers, auto: newAutoCreator(), random: o.Random,
		logger: o.Logger, metrics: counts,
	}
}

// randomPlacement generates the random inputs for placing a new topic: its id and the first broker.
func (a *Admin) randomPlacement() (controller.TopicRandomness, error) {
	id, err := uuid.New(a.random)
	if err != nil {
		return controller.TopicRandomness{}, err
	}
	var b [8]byte
	_, err = io.ReadFull(a.random, b[:])
	return controller.TopicRandomness{ID: id, Start: binary.BigEndian.Uint64(b[:])}, err
}

// AssignBrokerID assigns a broker id to a node that wants to join: want, or the next free id if
// want is NoBroker. Repeating a request returns the same id. Errors: *metadata.BrokerInUseError and
// those of package quorum.
func (a *Admin) AssignBrokerID(ctx context.Context, request uuid.UUID, want metadata.BrokerID) (metadata.BrokerID, error) {
	if err := a.log.propose(ctx, []metadata.Command{metadata.ReserveBrokerID{Request: request, Want: want}})[0]; err != nil {
		return metadata.NoBroker, err
	}
	id, _ := a.log.quorum.Image().ReservedBrokerID(request)
	return id, nil
}

// Drain moves the leaderships off a broker; see controller.View.DrainBroker. If on is false, it
// cancels the draining. The result stuck lists the partitions that the broker still leads. Errors:
// *metadata.UnknownBrokerError and those of package quorum.
func (a *Admin) Drain(ctx context.Context, id metadata.BrokerID, on bool) (stuck []controller.TopicPartition, err error) {
	return a.log.drain(ctx, id, on)
}

// ContinueDrain moves any remaining leaderships off a draining broker, and reports whether it is
// still draining. It never marks the broker as draining, so it cannot overwrite a concurrent
// cancellation.
func (a *Admin) ContinueDrain(ctx context.Context, id metadata.BrokerID) (draining bool, err error) {
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return false, err
	}
	err = a.log.proposeUntilDone(ctx, required, func(v controller.View) []metadata.Command {
		b, ok := v.Image.Broker(id)
		if draining = ok && b.Draining; !draining {
			return nil
		}
		cmd, _, _ := v.DrainBroker(id, true) // fails only for an unknown broker
		return alterCommands(cmd.Changes)
	})
	return draining, err
}

// ProposeDecision lets other packages propose their own commands. It calls decision with an image
// that has every acknowledged change, and proposes the resulting command. After a conflict it calls
// decision again. A nil command means that there is nothing to do.
func (a *Admin) ProposeDecision(ctx context.Context, decision func(controller.View) (metadata.Command, error)) error {
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return err
	}
	return a.log.decideAndPropose(ctx, decision)
}
