package controller

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/uuid"
)

// StorageUsage holds the sizes and traffic that placement needs in addition to the image. A missing
// entry counts as unknown.
type StorageUsage struct {
	Topics map[uuid.UUID]TopicUsage
	Disks  map[metadata.BrokerID]DiskUsage
}

// TopicUsage holds a topic's partition sizes and traffic.
type TopicUsage struct {
	Bytes   []int64 // each partition's size on the leader; placement.UnknownSize without a confirmed leader
	Traffic int64   // bytes per second into each partition, on average
}

// DiskUsage is the size and usage of a broker's log directories in bytes; see placement.Broker.
type DiskUsage struct {
	Capacity, Used int64
	Strays         int64 // the part of Used that stray logs take
}

// Size returns a partition's size, or placement.UnknownSize.
func (m TopicUsage) Size(partition int) int64 {
	if partition >= len(m.Bytes) {
		return placement.UnknownSize
	}
	return m.Bytes[partition]
}

// PlacementBrokers converts the registered brokers to placement.Broker. Brokers that may get
// replicas have placement.RoleAcceptsReplicas.
func PlacementBrokers(v View, m StorageUsage) (all []placement.Broker) {
	for _, b := range v.Image.Brokers() {
		place := placement.Broker{ID: int32(b.ID), Rack: b.Rack, Capacity: m.Disks[b.ID].Capacity, Used: m.Disks[b.ID].Used}
		place.Unavailable = b.Fenced || b.Draining
		if v.eligible(b.ID) {
			place.Role = placement.RoleAcceptsReplicas
		}
		all = append(all, place)
	}
	return all
}

// PlacementRequest describes the cluster for placement.NewPlan, as it will be when the running
// reassignments have finished.
func PlacementRequest(v View, m StorageUsage, goal placement.Goal) placement.PlanRequest {
	r := placement.PlanRequest{Goal: goal, Brokers: PlacementBrokers(v, m)}
	r.Partitions = make([]placement.Partition, 0, v.Image.PartitionCount())
	for t := range v.Image.Topics() {
		measured := m.Topics[t.ID]
		for i := range t.Partitions {
			r.Partitions = append(r.Partitions, placement.Partition{
				Topic: t.Name, Index: int32(i), Replicas: TargetReplicas(&t.Partitions[i]),
				Bytes: measured.Size(i), Traffic: measured.Traffic, Removing: removingReplicas(&t.Partitions[i]),
			})
		}
	}
	return r
}

// removingReplicas returns the replicas that a running reassignment removes.
func removingReplicas(p *metadata.Partition) (ids []int32) {
	for _, id := range p.Removing {
		ids = append(ids, int32(id))
	}
	return ids
}

// IsTiered reports whether a topic uses tiered storage, so that its new replicas need the object
// store.
func IsTiered(v View, topic string) bool {
	return v.topicSetting(topic, "remote.storage.enable") == "true"
}

// TargetReplicas returns the replicas that a partition will have when its running reassignment, if
// any, has finished.
func TargetReplicas(p *metadata.Partition) []int32 {
	ids := make([]int32, 0, len(p.Replicas))
	for _, id := range p.Replicas {
		if !slices.Contains(p.Removing, id) {
			ids = append(ids, int32(id))
		}
	}
	return ids
}

// NewReassignment returns the Reassignment of a partition to the given brokers.
func NewReassignment(topic string, partition int32, brokers []int32) Reassignment {
	r := Reassignment{TopicPartition: TopicPartition{topic, partition}, Replicas: make([]metadata.BrokerID, len(brokers))}
	for i, id := range brokers {
		r.Replicas[i] = metadata.BrokerID(id)
	}
	return r
}

// PlanEvacuation plans the reassignment of a broker's replicas, except those that are already being
// removed or are stranded (see StrandedReplica). It returns an *AssignmentError unless every one of
// them can be reassigned.
func PlanEvacuation(v View, id metadata.BrokerID, m StorageUsage) (placement.Plan, error) {
	r := PlacementRequest(v, m, placement.GoalRepair)
	at := slices.IndexFunc(r.Brokers, func(b placement.Broker) bool { return b.ID == int32(id) })
	if at < 0 { // the broker was unregistered although it has replicas
		at, r.Brokers = len(r.Brokers), append(r.Brokers, placement.Broker{ID: int32(id), Unavailable: true})
	}
	r.Brokers[at].Role = placement.RoleLeaving
	stranded := map[TopicPartition]bool{}
	for _, s := range v.StrandedReplicas(id) {
		stranded[s.TopicPartition] = true
	}
	for i, p := range r.Partitions {
		r.Partitions[i].Fixed = stranded[TopicPartition{p.Topic, p.Index}]
	}
	plan, err := placement.NewPlan(r)
	if e, ok := errors.AsType[*placement.TooFewBrokersError](err); ok {
		advice := "Add a broker."
		if e.Replicas > 1 {
			advice = fmt.Sprintf("Add a broker, or reduce the replication factor: `kctl partition reassign %s -r %d "+
				"--away-from %d --yes`", humanize.ShellQuote(e.Topic), e.Replicas-1, id)
		}
		return plan, badAssignment("Partition %s-%d has %d replicas, and no other broker is available for the "+
			"replica on broker %d. %s",
			e.Topic, e.Index, e.Replicas, id, advice)
	}
	return plan, err
}

// CheckReassignments returns an *AssignmentError unless every reassignment can start and has a
// leader to replicate from.
func CheckReassignments(v View, reassignments []placement.Reassignment) error {
	v.minISRCache = &minISRCache{}
	for _, m := range reassignments {
		c, err := v.Reassign(NewReassignment(m.Topic, m.Index, m.To))
		switch {
		case err != nil:
			return badAssignment("Partition %s-%d cannot be moved: %v", m.Topic, m.Index, err)
		case c.Leader == metadata.NoBroker:
			return badAssignment("Partition %s-%d has no leader to copy from. Run `kctl doctor --only leaderless` to "+
				"see how to restore a leader.", m.Topic, m.Index)
		}
	}
	return nil
}

// SetThrottles returns the commands that throttle the reassignments which the given changes start.
// Apply them before the changes, or the reassignments start at full speed.
func SetThrottles(changes []metadata.PartitionChange, bytesPerSecond int64, auto bool) (cmds []metadata.Command) {
	for part := range slices.Chunk(changes, maxThrottlesPerCommand) {
		set := map[string]string{}
		for _, c := range part {
			if len(c.Adding) > 0 {
				set[metadata.ThrottleKey(metadata.PartitionID{Topic: c.TopicID, Partition: c.Partition})] = metadata.ReassignmentThrottle{
					BytesPerSecond: bytesPerSecond, Auto: auto, Epoch: c.PartitionEpoch, Target: minus(c.Replicas, c.Removing),
				}.String()
			}
		}
		if len(set) > 0 {
			cmds = append(cmds, metadata.SetConfigs{Resource: metadata.ReassignmentThrottlesResource, Set: set})
		}
	}
	return cmds
}

// ClearThrottles returns the commands that let the reassignments which the given changes start run
// at full speed. They delete the throttles of earlier reassignments to the same replicas, which
// were cancelled or never started. Apply them before the changes. A reassignment that is already
// running keeps its throttle.
func ClearThrottles(v View, changes []metadata.PartitionChange) (cmds []metadata.Command) {
	throttles := metadata.ThrottlesOf(v.Image)
	var keys []string
	for _, c := range changes {
		of := metadata.PartitionID{Topic: c.TopicID, Partition: c.Partition}
		throttle, ok := throttles[of]
		if !ok || !throttle.AppliesTo(&metadata.Partition{Replicas: c.Replicas, Adding: c.Adding, Removing: c.Removing}) {
			continue
		}
		if t, _ := v.Image.TopicByID(c.TopicID); !throttle.AppliesTo(&t.Partitions[c.Partition]) {
			keys = append(keys, metadata.ThrottleKey(of))
		}
	}
	for part := range slices.Chunk(keys, maxThrottlesPerCommand) {
		cmds = append(cmds, metadata.SetConfigs{Resource: metadata.ReassignmentThrottlesResource, Delete: part})
	}
	return cmds
}

// maxThrottlesPerCommand is how many reassignment throttles one command sets or deletes.
const maxThrottlesPerCommand = 10_000

// DeleteEndedThrottles returns the commands that delete the throttles of reassignments which have
// finished, were replaced or can no longer start.
func DeleteEndedThrottles(v View) []metadata.Command {
	throttles := metadata.ThrottlesOf(v.Image)
	c := metadata.SetConfigs{
		Resource: metadata.ReassignmentThrottlesResource, CheckVersion: true,
		Version: v.Image.ConfigVersion(metadata.ReassignmentThrottlesResource),
	}
	for _, of := range slices.SortedFunc(maps.Keys(throttles), metadata.PartitionID.Compare) {
		t, ok := v.Image.TopicByID(of.Topic)
		if ok && int(of.Partition) < len(t.Partitions) {
			if p := &t.Partitions[of.Partition]; p.PartitionEpoch <= throttles[of].Epoch || throttles[of].AppliesTo(p) {
				continue
			}
		}
		if len(c.Delete) < maxThrottlesPerCommand {
			c.Delete = append(c.Delete, metadata.ThrottleKey(of))
		}
	}
	if len(c.Delete) == 0 {
		return nil
	}
	return []metadata.Command{c}
}
