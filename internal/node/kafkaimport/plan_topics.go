package kafkaimport

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

// partitionLog is the log of one partition.
type partitionLog struct {
	files.TopicPartition
	path   string
	end    int64 // -1: unknown, because the broker did not stop cleanly
	inSync bool  // as far as is known
}

// topic combines a topic's directories with Kafka's metadata about it.
type topic struct {
	inspect.ImportedTopic
	listed bool // Kafka's metadata has this topic, with this id
}

// planTopics plans the creation of the topics. Each is created with its settings in one command, so
// that it never has another cleanup policy.
func (p *Plan) planTopics() error {
	topics := p.topics()
	compacts := slices.ContainsFunc(topics, func(t topic) bool {
		return t.Compacted && t.listed && !metadata.IsInternal(t.Name) &&
			p.kafka.Configs[topicResource(t.Name)]["cleanup.policy"] == ""
	})
	var unknown []string
	for _, t := range topics {
		count, epoch := p.planPartitions(t)
		if metadata.IsKafkaOnlyInternal(t.Name) || count == 0 {
			continue
		}
		// The id of a topic from before Kafka 2.8 is derived, so that a repeated import plans the same.
		sum := sha256.Sum256([]byte(p.Found.ClusterID + "/" + t.Name))
		c, err := p.view.ImportTopic(controller.ImportTopic{Name: t.Name, ID: t.ID, Partitions: count, LeaderEpoch: epoch},
			controller.TopicRandomness{ID: uuid.UUID(sum[:])})
		if err == nil && !metadata.IsKarstInternal(t.Name) {
			c.Configs, err = p.topicSettings(t, c, compacts)
		}
		if err == nil {
			err = p.add(c)
		}
		if err != nil {
			return fmt.Errorf("cannot import topic %s: %w", t.Name, err)
		}
		if controller.HasUnknownCleanupPolicy(c.Configs) {
			unknown = append(unknown, t.Name)
		}
	}
	if len(unknown) > 0 {
		p.note("the cleanup policy that Kafka used for these topics is unknown, so they retain all records and are "+
			"not compacted until you set their cleanup.policy or retention.ms: %s", joinNames(unknown))
	}
	if retention, _ := (&config.Layers{Static: p.o.Static}).TopicValue("retention.ms"); len(topics) > 0 &&
		retention.Source == config.SourceDefault {
		p.note("no log.retention.* setting is configured; pass Kafka's server.properties with --config, or Karst " +
			"will use its own defaults for settings such as offsets.retention.minutes and log.cleaner.*")
	}
	return nil
}

// topics returns the topics of the directories and of Kafka's metadata, by name.
func (p *Plan) topics() []topic {
	byName := map[string]topic{}
	if p.kafka != nil {
		for id, name := range p.kafka.Topics {
			byName[name] = topic{inspect.ImportedTopic{Name: name, ID: id}, true}
		}
	}
	for _, found := range p.Found.Topics {
		inKafka, listed := byName[found.Name]
		switch {
		case p.kafka != nil && p.kafka.Deleted[found.ID]:
			p.note("the directories of %s belong to a topic that was deleted in Kafka, and are not imported", found.Name)
			continue
		case listed && found.ID.IsZero():
			found.ID = inKafka.ID
		case p.kafka != nil && found.ID != inKafka.ID:
			p.note("Kafka's metadata does not list the logs of %s; the topic is imported, but it may have been "+
				"deleted in Kafka", found.Name)
			if renamed := p.kafka.Topics[found.ID]; len(byName[renamed].Partitions) == 0 {
				delete(byName, renamed) // somebody renamed its directories
			}
		}
		byName[found.Name] = topic{found, listed && found.ID == inKafka.ID}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b topic) int { return strings.Compare(a.Name, b.Name) })
}

// planPartitions returns a topic's partition count and first leader epoch, and records what is
// missing. Clients ignore metadata with an epoch below the last that they saw, so the first epoch
// must not be below Kafka's.
func (p *Plan) planPartitions(t topic) (count int32, epoch metadata.LeaderEpoch) {
	here := map[int32]bool{}
	var behind, missing []string
	for _, part := range t.Partitions {
		l := partitionLog{Topic: t.Name, Partition: part.Partition, end: part.End}
		l.path, _ = findInDirs(p.o.FS, p.o.Config.LogDirs, l.String())
		l.inSync = true
		if t.listed {
			inKafka := p.kafka.Partitions[t.ID][part.Partition]
			l.inSync = inKafka == nil || p.kafka.InSync(inKafka, int32(p.o.Self))
		}
		if !l.inSync {
			behind = append(behind, strconv.Itoa(int(part.Partition)))
		}
		p.logs, here[part.Partition] = append(p.logs, l), true
		count, epoch = part.Partition+1, max(epoch, 1, metadata.LeaderEpoch(part.LastEpoch+1))
	}
	if t.listed {
		for number, inKafka := range p.kafka.Partitions[t.ID] {
			count, epoch = max(count, number+1), max(epoch, metadata.LeaderEpoch(inKafka.LeaderEpoch))
		}
	} else if t.Name == metadata.OffsetsTopic {
		count = p.offsetsPartitions(t, count)
	}
	for number := range count {
		if !here[number] {
			missing = append(missing, strconv.Itoa(int(number)))
		}
	}
	if len(missing) > 0 {
		p.noteLoss("%s has %s, but the following are not on this broker: %s",
			t.Name, humanize.Count(int(count), "partition"), joinNames(missing))
	}
	if len(behind) > 0 {
		p.noteLoss("%s has partitions whose replica on this broker was not in sync: %s", t.Name, joinNames(behind))
	}
	return count, epoch
}

// offsetsPartitions returns the partition count of __consumer_offsets without Kafka's metadata. With
// too few, groups would hash to other partitions and lose their offsets. A gap shows that other
// brokers had some, and then the configured count is the best evidence.
func (p *Plan) offsetsPartitions(t topic, found int32) int32 {
	configured := (&config.Layers{Static: p.o.Static}).BrokerInt("offsets.topic.num.partitions")
	if int(found) > len(t.Partitions) {
		return max(found, int32(configured))
	}
	return found
}

// topicSettings returns the settings to import for a topic. create is the command that will create
// the topic.
func (p *Plan) topicSettings(t topic, create metadata.CreateTopic, compacts bool) (map[string]string, error) {
	if !t.listed {
		return controller.WithUnknownCleanupPolicy(nil), nil
	}
	view := p.view
	var err error
	if view.Image, _, err = view.Image.Apply(view.Image.Index()+1, create); err != nil {
		return nil, err
	}
	had := kafkaLayers(p.kafka, p.o, t.Name)
	if tiered, _ := had.TopicValue("remote.storage.enable"); tiered.Value == "true" {
		p.noteLoss("%s uses tiered storage, and records that exist only in remote storage are not imported; use a "+
			"mirror (kctl mirror create) to copy all records", t.Name)
		had.Topic = maps.Clone(had.Topic)
		delete(had.Topic, "remote.storage.enable") // the topic's remaining records stay on the local disks
	}
	gets := view.ConfigLayers()
	gets.Topic = p.validSettings(view, topicResource(t.Name), had.Topic)
	if !policyKnown(had, compacts) || !samePolicy(had, gets) {
		return controller.WithUnknownCleanupPolicy(gets.Topic), nil
	}
	if contradicted, err := p.contradictsRetention(t, had); contradicted || err != nil {
		return controller.WithUnknownCleanupPolicy(gets.Topic), err
	}
	return gets.Topic, nil
}
