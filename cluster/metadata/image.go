package metadata

import (
	"iter"
	"slices"

	"github.com/karstlog/karst/internal/util/radix"
	"github.com/karstlog/karst/internal/util/uuid"
)

// BrokerID is a broker's node id, 1 and up. -1 stands for "none".
type BrokerID int32

// NoBroker is the leader of a partition that has none.
const NoBroker BrokerID = -1

// LeaderEpoch counts the leaderships of a partition. It goes into the batches that a leader writes (KIP-101).
type LeaderEpoch int32

// PartitionEpoch increases with every change of a partition. A change that is based on an older
// epoch is rejected.
type PartitionEpoch int32

// Image is the state of the cluster after the command at Index. It is immutable, so any number of
// readers may hold it. It uses persistent radix trees, so a change copies only the path to what
// changed.
//
// Invariants:
//
//  1. topics and topicIDs hold the same topics.
//  2. collisions holds one entry for each topic whose name has a '.' or '_', keyed by the name with
//     '_' for '.'.
//  3. checksum is the XOR of the hashes of all items (see checksum.go), independent of the order of
//     changes.
//  4. brokers is sorted by id, and reservations by request.
//  5. Each partition keeps the invariants listed at alterPartitions.
type Image struct {
	index           uint64
	clusterID       uuid.UUID
	checksum        uint64
	brokers         []*Broker
	topics          radix.Tree[*Topic]
	topicIDs        radix.Tree[*Topic]
	collisions      radix.Tree[string]
	configs         radix.Tree[*configSet]
	txns            radix.Tree[*Txn]
	activeTxns      radix.Tree[string] // the ids of the txns that are ongoing or prepared
	unsynced        UnsyncedTxns       // not in the checksum
	lastTxnEndIndex uint64             // see LastTxnEndIndex; not in the checksum
	security        *Security
	mirrors         Mirrors
	archives        Archives
	restore         *Restore
	partitionCount  int
	nextProducerID  int64
	nextBrokerID    BrokerID
	reservations    []brokerIDReservation
	ingests         ingestHistory
}

// Topic is one topic. It is immutable; a change creates a new Topic.
type Topic struct {
	ID         uuid.UUID
	Name       string
	Partitions []Partition // the index is the partition's number
}

// Partition holds a partition's replicas, leader and epochs. Lists of brokers are shared between images: do not modify.
type Partition struct {
	Replicas []BrokerID // the first is the preferred leader
	ISR      []BrokerID // in the order of Replicas
	// ELR lists the eligible leader replicas (KIP-966), which left the ISR while it was smaller
	// than min.insync.replicas. They have every record below the high watermark, because the high
	// watermark does not advance while the ELR has members.
	ELR            []BrokerID
	Adding         []BrokerID // part of Replicas while a reassignment runs (KIP-455)
	Removing       []BrokerID
	Leader         BrokerID // NoBroker if no replica may lead
	LeaderEpoch    LeaderEpoch
	PartitionEpoch PartitionEpoch

	// LastKnown holds the members of the ISR and ELR at the time when the first of them restarted
	// with a log that is not verified to be complete. A leader's first proposal clears it.
	LastKnown []BrokerID
	// Unverified indicates that the last member of the ISR and ELR has also restarted with a log
	// that is not verified to be complete. It stays in the ISR, but leads only if it has the
	// longest log among LastKnown (see ElectionRecovery).
	Unverified bool

	// Ingest is set while a mirror or a restore controls the partition, and producers may not write
	// to it; see ingest.go.
	Ingest *Ingest
	Rewind IngestRewind
}

// Broker is a registered broker.
type Broker struct {
	ID          BrokerID
	Incarnation uuid.UUID // identifies one run of the process
	Rack        string
	Endpoints   []Endpoint
	Fenced      bool   // registered, but leads nothing and is not shown to clients
	Draining    bool   // about to leave: joins no ISR and gets no replicas; cleared by a restart
	ClusterAddr string // host:port of the broker's cluster port, or empty
	RaftServer  string // the broker's Raft server id; empty if it is not in the quorum

	// ProducerIDs is the last block of producer ids that this incarnation was given. Apply fills
	// it.
	ProducerIDs ProducerIDBlock
}

// Endpoint is a listener's advertised address.
type Endpoint struct {
	Name     string // of the listener
	Host     string
	Port     int32
	Security string // PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL
}

// ProducerIDBlock is a range of producer ids that one broker may assign. No id is ever part of two
// blocks.
type ProducerIDBlock struct {
	First int64
	Count int32 // 0: no block was allocated
}

// ResourceType is the kind of entity that settings belong to, with Kafka's numbers
// (ConfigResource.Type).
type ResourceType int8

// The resources that have settings.
const (
	ResourceTopic         ResourceType = 2
	ResourceBroker        ResourceType = 4
	ResourceClientMetrics ResourceType = 16
	ResourceGroup         ResourceType = 32
)

// Resource is a topic or other entity that has settings. A broker's name is its id in decimal; ""
// stands for all brokers.
type Resource struct {
	Type ResourceType
	Name string
}

// configSet holds the settings of one resource. version is the index at which they last changed.
type configSet struct {
	resource Resource
	values   map[string]string
	version  uint64
}

// EmptyImage returns the image before the first command.
func EmptyImage() *Image { return &Image{security: &Security{}} }

// Index is the Raft index of the last command this image has seen.
func (im *Image) Index() uint64 { return im.index }

// ClusterID returns the cluster's id, which is zero until the cluster has been bootstrapped.
func (im *Image) ClusterID() uuid.UUID { return im.clusterID }

// Checksum is the same on every broker that has an image of this index.
func (im *Image) Checksum() uint64 { return im.checksum }

// Topic finds a topic by its name.
func (im *Image) Topic(name string) (*Topic, bool) { return radix.Get(im.topics, []byte(name)) }

// TopicByID finds a topic by its id.
func (im *Image) TopicByID(id uuid.UUID) (*Topic, bool) { return radix.Get(im.topicIDs, id[:]) }

// Topics iterates over all topics in the order of their names.
func (im *Image) Topics() iter.Seq[*Topic] { return radix.Values(im.topics) }

// TopicCount is the number of topics.
func (im *Image) TopicCount() int { return radix.Len(im.topics) }

// PartitionCount is the number of partitions of all topics.
func (im *Image) PartitionCount() int { return im.partitionCount }

// NextProducerID returns the first producer id that has not been allocated to a broker.
func (im *Image) NextProducerID() int64 { return im.nextProducerID }

// Broker finds a registered broker.
func (im *Image) Broker(id BrokerID) (*Broker, bool) {
	i, ok := im.findBroker(id)
	if !ok {
		return nil, false
	}
	return im.brokers[i], true
}

func (im *Image) findBroker(id BrokerID) (int, bool) {
	return slices.BinarySearchFunc(im.brokers, id, func(b *Broker, id BrokerID) int { return int(b.ID) - int(id) })
}

// Brokers returns all registered brokers, sorted by id. Do not modify.
func (im *Image) Brokers() []*Broker { return im.brokers }

// Configs are the explicit settings of a resource; nil when there are none. Do not modify.
func (im *Image) Configs(r Resource) map[string]string {
	c, ok := radix.Get(im.configs, configKey(r))
	if !ok {
		return nil
	}
	return c.values
}

// ConfigVersion is the index at which the settings of a resource changed last, 0 when it has none. SetConfigs takes it
// as its precondition.
func (im *Image) ConfigVersion(r Resource) uint64 {
	c, ok := radix.Get(im.configs, configKey(r))
	if !ok {
		return 0
	}
	return c.version
}

// ConfigResources iterates over all resources that have settings, by type and name. It leaves out
// the pseudo-brokers that store revocations and the balancer's state.
func (im *Image) ConfigResources() iter.Seq[Resource] {
	return func(yield func(Resource) bool) {
		radix.Values(im.configs)(func(c *configSet) bool { return c.resource.isPseudoBroker() || yield(c.resource) })
	}
}

// isPseudoBroker reports whether r is a pseudo-broker: a resource under which revocations or the
// balancer store their state as if it were settings. Each kind has its own accessors, so that
// readers of settings need not know about them. Released versions store this form, so it stays, but
// do not add new state this way.
func (r Resource) isPseudoBroker() bool {
	return r.isRevocation() || r == ReassignmentThrottlesResource || r == BalancedBrokersResource
}

// CollidingTopic finds the topic whose name equals the given one if '.' and '_' count as the same
// character. Kafka does not allow two such topics, because their metrics would have the same names.
func (im *Image) CollidingTopic(name string) (string, bool) {
	if key, special := topicCollisionKey(name); special {
		return radix.Get(im.collisions, key)
	}
	_, ok := im.Topic(name)
	return name, ok
}

func configKey(r Resource) []byte {
	return append([]byte{byte(r.Type)}, r.Name...)
}

// topicCollisionKey returns the name with each '.' replaced by '_'. special is false if the name
// contains neither character.
func topicCollisionKey(name string) (key []byte, special bool) {
	key = []byte(name)
	for i, c := range key {
		if c == '.' || c == '_' {
			key[i] = '_'
			special = true
		}
	}
	return key, special
}
