package controller

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
)

// UseDefault, as a requested number of partitions or replicas, selects the broker's configured
// default.
const UseDefault = -1

// NewTopic is one topic of a CreateTopics request.
type NewTopic struct {
	Name              string
	Partitions        int32 // UseDefault: num.partitions
	ReplicationFactor int16 // UseDefault: default.replication.factor
	// Assignment lists the replicas explicitly. Partitions and ReplicationFactor must then be
	// UseDefault.
	Assignment []Assignment
	Configs    []ConfigValue
}

// DefaultTopic returns a new topic that has only default values.
func DefaultTopic(name string) NewTopic {
	return NewTopic{Name: name, Partitions: UseDefault, ReplicationFactor: UseDefault}
}

// Assignment is the replicas of one partition, the preferred leader first.
type Assignment struct {
	Partition int32
	Brokers   []metadata.BrokerID
}

// ConfigValue is a setting from a request; Value is nil for null.
type ConfigValue struct {
	Name  string
	Value *string
}

// CreateTopic checks a new topic and places it. Errors: those of metadata for names (*TopicNameError,
// *TopicExistsError, *TopicCollisionError), *PartitionCountError, *TooManyPartitionsError, *ReplicationFactorError,
// *AssignmentError, *ConfigError, *RequestError.
func (v View) CreateTopic(t NewTopic, d TopicRandomness) (metadata.CreateTopic, error) {
	if err := v.checkName(t.Name); err != nil {
		return metadata.CreateTopic{}, err
	}
	replicas, err := v.replicasFor(t, d.Start)
	if err != nil {
		return metadata.CreateTopic{}, err
	}
	configs, err := v.topicConfigs(t.Configs)
	if err != nil {
		return metadata.CreateTopic{}, err
	}
	if _, set := configs[cleanupPolicy]; !set {
		configs = withInternalTopicPolicy(t.Name, configs)
	}
	if err := checkInternalTopicPolicy(t.Name, configs); err != nil {
		return metadata.CreateTopic{}, err
	}
	return metadata.CreateTopic{ID: d.ID, Name: t.Name, Partitions: replicas, Configs: configs}, nil
}

func (v View) checkName(name string) error {
	if err := metadata.CheckTopicName(name); err != nil {
		return err
	}
	if metadata.IsKafkaOnlyInternal(name) {
		return &metadata.TopicNameError{Name: name, Reason: fmt.Sprintf(
			"'%s' is reserved because it is an internal topic of Apache Kafka", name)}
	}
	if _, ok := v.Image.Topic(name); ok {
		return &metadata.TopicExistsError{Name: name}
	}
	if collidesWithInternalTopic(name) {
		return &metadata.TopicCollisionError{Name: name, Existing: foldTopicName(name)}
	}
	if other, ok := v.Image.CollidingTopic(name); ok {
		return &metadata.TopicCollisionError{Name: name, Existing: other}
	}
	return nil
}

func (v View) replicasFor(t NewTopic, start uint64) ([][]metadata.BrokerID, error) {
	if len(t.Assignment) > 0 {
		return v.checkManualAssignment(t)
	}
	partitions, factor := t.Partitions, t.ReplicationFactor
	if partitions == UseDefault {
		partitions = v.Defaults.NumPartitions
	}
	if factor == UseDefault {
		factor = v.Defaults.DefaultReplicationFactor(len(v.Image.Brokers()))
	}
	if partitions <= 0 {
		return nil, &PartitionCountError{"Number of partitions must be larger than 0, or -1 to use the default value."}
	}
	if partitions > MaxPartitionsPerRequest {
		return nil, &TooManyPartitionsError{int64(partitions), MaxPartitionsPerRequest}
	}
	if err := v.checkFactor(factor); err != nil {
		return nil, err
	}
	return v.placeReplicas(0, int(partitions), int(factor), v.requestedMinISR(t), start), nil
}

// requestedMinISR returns the min.insync.replicas that a new topic asks for or inherits, or 0.
func (v View) requestedMinISR(t NewTopic) int {
	l := v.ConfigLayers()
	l.Topic, _ = v.topicConfigs(t.Configs) // CreateTopic rejects bad settings after it has checked the assignment
	return l.ConfiguredMinISR()
}

func (v View) checkFactor(factor int16) error {
	if factor <= 0 {
		return &ReplicationFactorError{"Replication factor must be larger than 0, or -1 to use the default value."}
	}
	if n := len(v.Image.Brokers()); int(factor) > n {
		return &ReplicationFactorError{fmt.Sprintf("Unable to replicate the partition %d time(s): only %d broker(s) are registered.", factor, n)}
	}
	if !v.anyEligible() {
		return &ReplicationFactorError{"Unable to place the partition: all brokers are fenced."}
	}
	return nil
}

func (v View) anyEligible() bool {
	return slices.ContainsFunc(v.Image.Brokers(), func(b *metadata.Broker) bool { return v.eligible(b.ID) })
}

// checkManualAssignment checks a manual assignment: partitions 0 to n-1 once each, all with the
// same number of different, registered brokers.
func (v View) checkManualAssignment(t NewTopic) ([][]metadata.BrokerID, error) {
	if t.Partitions != UseDefault || t.ReplicationFactor != UseDefault {
		return nil, badRequest("A manual partition assignment was specified, so the partition count and replication " +
			"factor must both be -1.")
	}
	n := len(t.Assignment)
	if n > MaxPartitionsPerRequest {
		return nil, &TooManyPartitionsError{int64(n), MaxPartitionsPerRequest}
	}
	out := make([][]metadata.BrokerID, n)
	for _, a := range t.Assignment {
		if a.Partition < 0 || int(a.Partition) >= n {
			return nil, badAssignment("The partitions in a manual assignment must be numbered consecutively from 0 "+
				"to %d; got %d.", n-1, a.Partition)
		}
		if out[a.Partition] != nil {
			return nil, badAssignment("Partition %d is assigned twice.", a.Partition)
		}
		if err := v.checkReplicas(a.Partition, a.Brokers, len(t.Assignment[0].Brokers)); err != nil {
			return nil, err
		}
		out[a.Partition] = a.Brokers
	}
	return out, nil
}

func (v View) checkReplicas(partition int32, brokers []metadata.BrokerID, want int) error {
	if len(brokers) == 0 {
		return badAssignment("Partition %d is not assigned to any broker.", partition)
	}
	usable := false
	for i, id := range brokers {
		b, ok := v.Image.Broker(id)
		if !ok {
			return badAssignment("Partition %d is assigned to broker %d, which is not registered.", partition, id)
		}
		if slices.Contains(brokers[:i], id) {
			return badAssignment("Partition %d is assigned to broker %d more than once.", partition, id)
		}
		usable = usable || !b.Fenced
	}
	if len(brokers) != want {
		return badAssignment("Partition %d has %d replicas, but another partition has %d; all partitions must have "+
			"the same number of replicas.", partition, len(brokers), want)
	}
	if !usable {
		return badAssignment("All brokers assigned to partition %d are fenced.", partition)
	}
	return nil
}

// topicConfigs checks the settings of a new topic and writes them in their canonical form.
func (v View) topicConfigs(values []ConfigValue) (map[string]string, error) {
	set := make(map[string]string, len(values))
	for _, c := range values {
		if c.Value == nil {
			return nil, &ConfigError{Name: c.Name, Reason: fmt.Sprintf("Null value is not allowed for the setting %q of a new topic.", c.Name)}
		}
		if err := checkSize(c.Name, *c.Value); err != nil {
			return nil, err
		}
		stored, err := canonicalValue(config.ScopeTopic, c.Name, *c.Value)
		if err != nil {
			return nil, err
		}
		set[c.Name] = stored
	}
	if len(set) == 0 {
		return nil, nil
	}
	return set, v.checkCombination(config.ScopeTopic, set)
}

// ImportTopic describes a topic whose logs Apache Kafka has already written to this broker's disk.
type ImportTopic struct {
	Name       string
	ID         uuid.UUID // if zero, TopicRandomness.ID is used
	Partitions int32     // the largest partition found, plus one
	// LeaderEpoch is larger than every epoch in the logs, so that new batches can be distinguished.
	LeaderEpoch metadata.LeaderEpoch
}

// ImportTopic makes the command for a topic with one replica of each partition, on this broker.
func (v View) ImportTopic(t ImportTopic, d TopicRandomness) (metadata.CreateTopic, error) {
	if err := v.checkName(t.Name); err != nil {
		return metadata.CreateTopic{}, err
	}
	if t.Partitions <= 0 {
		return metadata.CreateTopic{}, &PartitionCountError{"An imported topic must have at least one partition."}
	}
	if t.ID.IsZero() {
		t.ID = d.ID
	}
	c := metadata.CreateTopic{
		ID: t.ID, Name: t.Name, LeaderEpoch: t.LeaderEpoch, Configs: withInternalTopicPolicy(t.Name, nil),
	}
	for range t.Partitions {
		c.Partitions = append(c.Partitions, []metadata.BrokerID{v.Self})
	}
	return c, nil
}

// NewPartitions is the part of a CreatePartitions request for one topic.
type NewPartitions struct {
	Name  string
	Count int32 // the total number of partitions afterwards
	// Assignment has one list of brokers for each added partition. If it is nil, the controller
	// chooses them.
	Assignment [][]metadata.BrokerID
}

// CreatePartitions checks and places added partitions. Errors: *metadata.UnknownTopicError, *PartitionCountError,
// *TooManyPartitionsError, *ReplicationFactorError, *AssignmentError.
func (v View) CreatePartitions(m NewPartitions, d TopicRandomness) (metadata.CreatePartitions, error) {
	t, ok := v.Image.Topic(m.Name)
	if !ok {
		return metadata.CreatePartitions{}, &metadata.UnknownTopicError{Name: m.Name}
	}
	have := int32(len(t.Partitions))
	added := int64(m.Count) - int64(have)
	switch {
	case added < 0:
		return metadata.CreatePartitions{}, &PartitionCountError{fmt.Sprintf(
			"The topic %s currently has %d partition(s); %d would not be an increase.", t.Name, have, m.Count)}
	case added == 0:
		return metadata.CreatePartitions{}, &PartitionCountError{fmt.Sprintf("Topic already has %d partition(s).", have)}
	case added > MaxPartitionsPerRequest:
		return metadata.CreatePartitions{}, &TooManyPartitionsError{added, MaxPartitionsPerRequest}
	}
	c := metadata.CreatePartitions{ID: t.ID, Count: have}
	factor := len(t.Partitions[0].Replicas)
	if m.Assignment != nil {
		c.New = m.Assignment
		return c, v.checkAddedPartitions(m, have, int(added), factor)
	}
	if err := v.checkFactor(int16(factor)); err != nil {
		return c, err
	}
	c.New = v.placeReplicas(int(have), int(added), factor, v.configuredMinISR(t.Name), d.Start)
	return c, nil
}

func (v View) checkAddedPartitions(m NewPartitions, have int32, added, factor int) error {
	if len(m.Assignment) != added {
		return badAssignment("Attempted to add %d additional partition(s), but %d assignment(s) were given.", added, len(m.Assignment))
	}
	for i, brokers := range m.Assignment {
		if err := v.checkReplicas(have+int32(i), brokers, factor); err != nil {
			return err
		}
	}
	return nil
}
