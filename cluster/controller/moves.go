package controller

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/planner"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/uuid"
)

// Measures holds the sizes and traffic that the planner needs besides the image. A missing entry
// counts as unknown.
type Measures struct {
	Topics map[uuid.UUID]TopicMeasures
	Disks  map[metadata.BrokerID]Disk
}

// TopicMeasures has a topic's sizes and traffic.
type TopicMeasures struct {
	Bytes   []int64 // by partition, on its leader's disk; planner.Unknown without a confirmed leader
	Traffic int64   // bytes per second into each partition, on average
}

// Disk is the size and usage of a broker's log directories in bytes; see planner.Broker.
type Disk struct {
	Capacity, Used int64
	Strays         int64 // the part of Used taken by logs that were set aside
}

// Size returns a partition's size, or planner.Unknown.
func (m TopicMeasures) Size(partition int) int64 {
	if partition >= len(m.Bytes) {
		return planner.Unknown
	}
	return m.Bytes[partition]
}

// Places converts the registered brokers to the planner's type. Brokers that may get replicas have
// the role planner.Open.
func Places(v View, m Measures) (all []planner.Broker) {
	for _, b := range v.Image.Brokers() {
		place := planner.Broker{ID: int32(b.ID), Rack: b.Rack, Capacity: m.Disks[b.ID].Capacity, Used: m.Disks[b.ID].Used}
		place.Away = b.Fenced || b.Draining
		if v.eligible(b.ID) {
			place.Role = planner.Open
		}
		all = append(all, place)
	}
	return all
}

// Layout describes the cluster to the planner, as it will be when the running moves have ended.
func Layout(v View, m Measures, goal planner.Goal) planner.Request {
	r := planner.Request{Goal: goal, Brokers: Places(v, m)}
	r.Partitions = make([]planner.Partition, 0, v.Image.PartitionCount())
	for t := range v.Image.Topics() {
		measured := m.Topics[t.ID]
		for i := range t.Partitions {
			r.Partitions = append(r.Partitions, planner.Partition{
				Topic: t.Name, Index: int32(i), Replicas: Target(&t.Partitions[i]),
				Bytes: measured.Size(i), Traffic: measured.Traffic, Holders: holders(&t.Partitions[i]),
			})
		}
	}
	return r
}

// holders returns the replicas that a running move removes.
func holders(p *metadata.Partition) (ids []int32) {
	for _, id := range p.Removing {
		ids = append(ids, int32(id))
	}
	return ids
}

// Tiered reports whether a topic uses tiered storage, so that its new replicas need the object
// store.
func Tiered(v View, topic string) bool {
	return v.topicSetting(topic, "remote.storage.enable") == "true"
}

// Target returns the replicas that a partition has when its running move, if any, has ended.
func Target(p *metadata.Partition) []int32 {
	ids := make([]int32, 0, len(p.Replicas))
	for _, id := range p.Replicas {
		if !slices.Contains(p.Removing, id) {
			ids = append(ids, int32(id))
		}
	}
	return ids
}

// MoveTo returns the Reassignment that moves a partition to the given brokers.
func MoveTo(topic string, partition int32, brokers []int32) Reassignment {
	r := Reassignment{Partition: Partition{topic, partition}, Replicas: make([]metadata.BrokerID, len(brokers))}
	for i, id := range brokers {
		r.Replicas[i] = metadata.BrokerID(id)
	}
	return r
}

// PlanEvacuation plans the moves of a broker's replicas, except those that are already moving or
// are Stranded. It returns an *AssignmentError unless every one of them can move.
func PlanEvacuation(v View, id metadata.BrokerID, m Measures) (planner.Plan, error) {
	r := Layout(v, m, planner.Repair)
	at := slices.IndexFunc(r.Brokers, func(b planner.Broker) bool { return b.ID == int32(id) })
	if at < 0 { // the broker was unregistered although it has replicas
		at, r.Brokers = len(r.Brokers), append(r.Brokers, planner.Broker{ID: int32(id), Away: true})
	}
	r.Brokers[at].Role = planner.Leaving
	stranded := map[Partition]bool{}
	for _, s := range v.Stranded(id) {
		stranded[s.Partition] = true
	}
	for i, p := range r.Partitions {
		r.Partitions[i].Fixed = stranded[Partition{p.Topic, p.Index}]
	}
	plan, err := planner.Make(r)
	if e, ok := errors.AsType[*planner.FitError](err); ok {
		advice := "Add a broker."
		if e.Replicas > 1 {
			advice = fmt.Sprintf("Add a broker, or reduce the replication factor: `kctl partition reassign %s -r %d "+
				"--away-from %d --yes`", humanize.ShellWord(e.Topic), e.Replicas-1, id)
		}
		return plan, badAssignment("Partition %s-%d has %d replicas, and no other broker is available for the "+
			"replica on broker %d. %s",
			e.Topic, e.Index, e.Replicas, id, advice)
	}
	return plan, err
}

// CheckMoves returns an *AssignmentError unless every move can begin and has a leader to copy from.
func CheckMoves(v View, moves []planner.Move) error {
	v.minimum = &minISRCache{}
	for _, m := range moves {
		c, err := v.Reassign(MoveTo(m.Topic, m.Index, m.To))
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

// SetPaces returns the commands that throttle the moves which the given changes begin. Apply them
// before the changes, or the moves begin at full speed.
func SetPaces(changes []metadata.PartitionChange, bytesPerSecond int64, auto bool) (cmds []metadata.Command) {
	for part := range slices.Chunk(changes, maxThrottlesPerCommand) {
		set := map[string]string{}
		for _, c := range part {
			if len(c.Adding) > 0 {
				set[metadata.PaceKey(metadata.PartitionID{Topic: c.TopicID, Partition: c.Partition})] = metadata.Pace{
					BytesPerSecond: bytesPerSecond, Auto: auto, Epoch: c.PartitionEpoch, Target: minus(c.Replicas, c.Removing),
				}.String()
			}
		}
		if len(set) > 0 {
			cmds = append(cmds, metadata.SetConfigs{Resource: metadata.Paces, Set: set})
		}
	}
	return cmds
}

// ClearPaces returns the commands that keep the moves which the given changes begin at full speed.
// They delete the throttles of earlier moves to the same replicas, which were cancelled or never
// began. Apply them before the changes. A move that is running already keeps its throttle.
func ClearPaces(v View, changes []metadata.PartitionChange) (cmds []metadata.Command) {
	paces := metadata.PacesOf(v.Image)
	var keys []string
	for _, c := range changes {
		of := metadata.PartitionID{Topic: c.TopicID, Partition: c.Partition}
		pace, ok := paces[of]
		if !ok || !pace.Governs(&metadata.Partition{Replicas: c.Replicas, Adding: c.Adding, Removing: c.Removing}) {
			continue
		}
		if t, _ := v.Image.TopicByID(c.TopicID); !pace.Governs(&t.Partitions[c.Partition]) {
			keys = append(keys, metadata.PaceKey(of))
		}
	}
	for part := range slices.Chunk(keys, maxThrottlesPerCommand) {
		cmds = append(cmds, metadata.SetConfigs{Resource: metadata.Paces, Delete: part})
	}
	return cmds
}

// maxThrottlesPerCommand is how many throttles of moves one command sets or deletes.
const maxThrottlesPerCommand = 10_000

// EndedPaces returns the commands that delete the throttles of moves which have ended, were
// replaced or can no longer begin.
func EndedPaces(v View) []metadata.Command {
	paces := metadata.PacesOf(v.Image)
	c := metadata.SetConfigs{Resource: metadata.Paces, CheckVersion: true, Version: v.Image.ConfigVersion(metadata.Paces)}
	for _, of := range slices.SortedFunc(maps.Keys(paces), metadata.PartitionID.Compare) {
		t, ok := v.Image.TopicByID(of.Topic)
		if ok && int(of.Partition) < len(t.Partitions) {
			if p := &t.Partitions[of.Partition]; p.PartitionEpoch <= paces[of].Epoch || paces[of].Governs(p) {
				continue
			}
		}
		if len(c.Delete) < maxThrottlesPerCommand {
			c.Delete = append(c.Delete, metadata.PaceKey(of))
		}
	}
	if len(c.Delete) == 0 {
		return nil
	}
	return []metadata.Command{c}
}
