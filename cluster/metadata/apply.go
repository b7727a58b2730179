package metadata

import (
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/util/radix"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Apply returns the image after the command c, which is at the given index of the Raft log. Several
// commands may share an index. An error means that c's precondition failed, which happens
// identically on every broker. Only the index changes then, and the delta is empty. UnsyncedTxns is
// updated for rejected commands too.
func (im *Image) Apply(index uint64, c Command) (*Image, Delta, error) {
	next := *im
	next.index = index
	d, err := next.apply(c)
	if err != nil {
		same := *im
		same.index, same.unsynced = index, im.unsynced.afterCommand(c, im, im, false)
		return &same, Delta{}, err
	}
	next.unsynced = im.unsynced.afterCommand(c, im, &next, true)
	return &next, d, nil
}

// apply applies c to im, which is a fresh shallow copy: its trees and lists are still shared with
// the previous image.
func (im *Image) apply(c Command) (Delta, error) {
	switch c := c.(type) {
	case SetClusterID:
		return im.setClusterID(c)
	case RegisterBroker:
		return im.registerBroker(c)
	case FenceBroker:
		return im.fenceBroker(c)
	case DrainBroker:
		return im.drainBroker(c)
	case UnregisterBroker:
		return im.unregisterBroker(c)
	case ReserveBrokerID:
		return im.reserveBrokerID(c)
	case AlterPartitions:
		return im.alterPartitions(c)
	case CreateTopic:
		return im.createTopic(c)
	case DeleteTopic:
		return im.deleteTopic(c)
	case CreatePartitions:
		return im.createPartitions(c)
	case SetConfigs:
		return im.setConfigs(c)
	case AllocateProducerIDs:
		return im.allocateProducerIDs(c)
	case InitTxn:
		return im.initTxn(c)
	case AddToTxn:
		return im.addToTxn(c)
	case PrepareTxn:
		im.lastTxnEndIndex = im.index
		return im.prepareTxn(c)
	case CompleteTxn:
		im.lastTxnEndIndex = im.index
		return im.completeTxn(c)
	case DeleteTxn:
		return im.deleteTxn(c)
	case AlterSecurity:
		return im.alterSecurity(c, featuresOf(c))
	case UseFeature:
		return im.alterSecurity(AlterSecurity{}, c.Feature)
	case AlterIngest:
		return im.alterIngest(c)
	case AlterMirror:
		return im.alterMirror(c)
	case ReportMirror:
		return im.reportMirror(c)
	case SetStoreOwnership:
		return im.setStoreOwnership(c)
	case ReleaseStoreOwnership:
		return im.releaseStoreOwnership(), nil
	case CommitArchives:
		return im.commitArchives(c)
	case AdoptArchives:
		return im.adoptArchives(c)
	case AlterRestore:
		return im.alterRestore(c)
	case SyncTxns:
		return Delta{}, nil
	}
	return Delta{}, preconditionf("unknown command %T", c)
}

func preconditionf(format string, args ...any) error {
	return &PreconditionError{Reason: fmt.Sprintf(format, args...)}
}

func (im *Image) setClusterID(c SetClusterID) (Delta, error) {
	switch {
	case c.ID.IsZero():
		return Delta{}, preconditionf("the cluster id must not be zero")
	case im.clusterID == c.ID:
		return Delta{}, nil
	case !im.clusterID.IsZero():
		return Delta{}, preconditionf("the cluster has the id %s already", im.clusterID)
	}
	im.clusterID = c.ID
	im.checksum ^= sumClusterID(c.ID)
	return Delta{ClusterID: true}, nil
}

// putTopics stores changes of existing topics, in one transaction of the radix trees.
func (im *Image) putTopics(changes []TopicChange) {
	if len(changes) == 0 {
		return
	}
	for _, c := range changes {
		im.checksum ^= topicChecksumDelta(c.Before, c.After)
	}
	im.topics = radix.WithAll(im.topics, len(changes), func(i int) ([]byte, *Topic) {
		return []byte(changes[i].Name), changes[i].After
	})
	im.topicIDs = radix.WithAll(im.topicIDs, len(changes), func(i int) ([]byte, *Topic) {
		return changes[i].After.ID[:], changes[i].After
	})
}

func (im *Image) createTopic(c CreateTopic) (Delta, error) {
	if err := im.checkCreate(c); err != nil {
		return Delta{}, err
	}
	t := &Topic{ID: c.ID, Name: c.Name, Partitions: im.newPartitions(c.Partitions, c.LeaderEpoch)}
	d, err := im.markNewPartitionsIngesting(t.Partitions, c.Ingest)
	if err != nil {
		return Delta{}, err
	}
	im.insertTopic(t)
	d.Topics = []TopicChange{{t.ID, t.Name, nil, t}}
	if len(c.Configs) > 0 {
		r := Resource{ResourceTopic, c.Name}
		im.putConfigs(r, maps.Clone(c.Configs))
		d.Configs = []Resource{r}
	}
	return d, nil
}

func (im *Image) checkCreate(c CreateTopic) error {
	if err := CheckTopicName(c.Name); err != nil {
		return err
	}
	if _, ok := im.Topic(c.Name); ok {
		return &TopicExistsError{c.Name}
	}
	if other, ok := im.CollidingTopic(c.Name); ok {
		return &TopicCollisionError{c.Name, other}
	}
	if c.ID.IsZero() || c.LeaderEpoch < 0 {
		return preconditionf("topic %s needs an id and a leader epoch of 0 or more", c.Name)
	}
	if t, ok := im.TopicByID(c.ID); ok {
		return preconditionf("topic id %s belongs to %s", c.ID, t.Name)
	}
	return checkReplicas(c.Partitions)
}

// checkReplicas requires at least one partition, each with a non-empty list of distinct replicas.
func checkReplicas(partitions [][]BrokerID) error {
	if len(partitions) == 0 {
		return preconditionf("the request lists no partitions")
	}
	for i, replicas := range partitions {
		if len(replicas) == 0 {
			return preconditionf("partition %d has no replicas", i)
		}
		if !isValidReplicaList(replicas) {
			return preconditionf("replicas %v of partition %d are not a list of different brokers", replicas, i)
		}
	}
	return nil
}

func (im *Image) newPartitions(replicas [][]BrokerID, epoch LeaderEpoch) []Partition {
	out := make([]Partition, len(replicas))
	for i, r := range replicas {
		out[i] = im.newPartition(slices.Clone(r), epoch)
	}
	return out
}

func (im *Image) newPartition(replicas []BrokerID, epoch LeaderEpoch) Partition {
	usable := replicas
	if slices.ContainsFunc(replicas, func(id BrokerID) bool { return !im.eligible(id) }) {
		usable = slices.DeleteFunc(slices.Clone(replicas), func(id BrokerID) bool { return !im.eligible(id) })
	}
	p := Partition{Replicas: replicas, ISR: usable, Leader: NoBroker, LeaderEpoch: epoch}
	if len(usable) == 0 {
		p.ISR = replicas
	} else {
		p.Leader = usable[0]
	}
	return p
}

func (im *Image) insertTopic(t *Topic) {
	im.topics = radix.With(im.topics, []byte(t.Name), t)
	im.topicIDs = radix.With(im.topicIDs, t.ID[:], t)
	if key, special := topicCollisionKey(t.Name); special {
		im.collisions = radix.With(im.collisions, key, t.Name)
	}
	im.partitionCount += len(t.Partitions)
	im.checksum ^= t.sum()
}

func (im *Image) deleteTopic(c DeleteTopic) (Delta, error) {
	t, ok := im.TopicByID(c.ID)
	if !ok {
		return Delta{}, &UnknownTopicIDError{c.ID}
	}
	im.topics = radix.Without(im.topics, []byte(t.Name))
	im.topicIDs = radix.Without(im.topicIDs, t.ID[:])
	if key, special := topicCollisionKey(t.Name); special {
		im.collisions = radix.Without(im.collisions, key)
	}
	im.partitionCount -= len(t.Partitions)
	im.checksum ^= t.sum()
	im.recordDeletedTopicEpoch(t)
	im.deletePointers(t.ID)
	d := Delta{Topics: []TopicChange{{t.ID, t.Name, t, nil}}}
	r := Resource{ResourceTopic, t.Name}
	if im.ConfigVersion(r) > 0 {
		im.putConfigs(r, nil)
		d.Configs = []Resource{r}
	}
	return d, nil
}

func (im *Image) createPartitions(c CreatePartitions) (Delta, error) {
	t, ok := im.TopicByID(c.ID)
	if !ok {
		return Delta{}, &UnknownTopicIDError{c.ID}
	}
	if len(t.Partitions) != int(c.Count) {
		return Delta{}, preconditionf("topic %s has %d partitions, expected %d", t.Name, len(t.Partitions), c.Count)
	}
	if err := checkReplicas(c.New); err != nil {
		return Delta{}, err
	}
	if ingest := IngestOf(t); ingest != nil && c.Ingest == nil {
		return Delta{}, &IngestingError{Topic: t.Name, Ingest: *ingest}
	}
	next := &Topic{ID: t.ID, Name: t.Name}
	next.Partitions = append(slices.Clip(t.Partitions), im.newPartitions(c.New, 0)...)
	d, err := im.markNewPartitionsIngesting(next.Partitions[c.Count:], c.Ingest)
	if err != nil {
		return Delta{}, err
	}
	d.Topics = []TopicChange{{t.ID, t.Name, t, next}}
	im.putTopics(d.Topics)
	im.partitionCount += len(c.New)
	return d, nil
}

func (im *Image) setConfigs(c SetConfigs) (Delta, error) {
	if err := im.checkResource(c.Resource); err != nil {
		return Delta{}, err
	}
	if have := im.ConfigVersion(c.Resource); c.CheckVersion && have != c.Version {
		return Delta{}, &ConfigVersionError{c.Resource, c.Version, have}
	}
	old := im.Configs(c.Resource)
	values := maps.Clone(old)
	if values == nil {
		values = make(map[string]string, len(c.Set))
	}
	for _, name := range c.Delete {
		delete(values, name)
	}
	maps.Copy(values, c.Set)
	if maps.Equal(old, values) {
		return Delta{}, nil
	}
	im.putConfigs(c.Resource, values)
	var d Delta
	d.addConfig(c.Resource)
	if old[minInsync] != values[minInsync] {
		d.Topics = im.emptyELRs(c.Resource)
	}
	return d, nil
}

const minInsync = "min.insync.replicas"

// emptyELRs clears the eligible leader replicas (KIP-966) of the partitions that are affected by a
// change of min.insync.replicas on a topic or broker resource.
func (im *Image) emptyELRs(r Resource) []TopicChange {
	return im.changeTopics(func(t *Topic) func(*Partition) bool {
		_, own := im.Configs(Resource{ResourceTopic, t.Name})[minInsync]
		if r.Type == ResourceTopic && t.Name != r.Name || r.Type != ResourceTopic && own {
			return nil
		}
		return func(p *Partition) bool {
			had := len(p.ELR) > 0 && len(p.ISR) > 0 // otherwise the ELR holds the only candidates
			if had {
				p.ELR = nil
			}
			return had
		}
	})
}

func (im *Image) checkResource(r Resource) error {
	switch r.Type {
	case ResourceTopic:
		if _, ok := im.Topic(r.Name); !ok {
			return &UnknownTopicError{r.Name}
		}
	case ResourceBroker:
	case ResourceGroup, ResourceClientMetrics:
		if r.Name == "" {
			return preconditionf("settings of resource type %d need a name", r.Type)
		}
	default:
		return preconditionf("resource type %d has no settings", r.Type)
	}
	return nil
}

// putConfigs replaces the settings of a resource. If no setting is left, it removes the resource's
// entry.
func (im *Image) putConfigs(r Resource, values map[string]string) {
	key := configKey(r)
	if old, ok := radix.Get(im.configs, key); ok {
		im.checksum ^= old.sum()
	}
	if len(values) == 0 {
		im.configs = radix.Without(im.configs, key)
		return
	}
	c := &configSet{resource: r, values: values, version: im.index}
	im.configs = radix.With(im.configs, key, c)
	im.checksum ^= c.sum()
}

func (im *Image) allocateProducerIDs(c AllocateProducerIDs) (Delta, error) {
	b, ok := im.Broker(c.Broker)
	if !ok || b.Incarnation != c.Incarnation || c.Incarnation == (uuid.UUID{}) {
		return Delta{}, &StaleIncarnationError{c.Broker, c.Incarnation}
	}
	if c.Count < 1 || c.Count > MaxProducerIDBlock {
		return Delta{}, preconditionf("%d is not a valid size for a block of producer ids", c.Count)
	}
	next := *b
	next.ProducerIDs = ProducerIDBlock{First: im.nextProducerID, Count: c.Count}
	im.putBroker(&next)
	im.checksum ^= sumNextProducerID(im.nextProducerID)
	im.nextProducerID += int64(c.Count)
	im.checksum ^= sumNextProducerID(im.nextProducerID)
	return Delta{Brokers: []BrokerID{b.ID}}, nil
}
