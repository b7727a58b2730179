package metadata

import "github.com/karstlog/karst/internal/util/uuid"

// Command is one change to the image, with its precondition. Only types of this package are
// commands. A broker of an older release stops at a command type or field that it does not know, so
// a new one needs a row in levelFeatures (cluster_level.go).
type Command interface{ isCommand() }

// SetClusterID sets the cluster's id. Setting the same id again is no error, but a different id
// gives a *PreconditionError.
type SetClusterID struct{ ID uuid.UUID }

// RegisterBroker adds a broker to the image, or renews its registration; see registerBroker for the
// roles that it keeps. A fenced broker that registers again with the same incarnation is the same
// process, and is unfenced.
//
// The command is rejected with *BrokerInUseError if another process has the id, that is, if the
// registered broker is not fenced and its incarnation is not in KnownIncarnations.
// Broker.ProducerIDs is ignored.
type RegisterBroker struct {
	Broker Broker
	// KnownIncarnations are the incarnations recorded in the broker's log directories: the last one
	// that registered and all later ones, including Broker.Incarnation. If the incarnation in the
	// image is not among them, the directories are a copy or new, and Completeness is ignored. If
	// the list is empty, the logs count as unverified, and the broker is not checked against
	// another process with its id.
	KnownIncarnations []uuid.UUID
	Completeness      LogCompleteness
	// Fsync indicates that LogCompletenessSynced also covers the topics for which the image sets no
	// karst.durability; see durability.LimitRegistrationToSyncedTopics.
	Fsync bool
}

// LogCompleteness is how much of its logs a restarted broker can verify that it still has, provided
// that its log directories belong to its last registered incarnation.
type LogCompleteness int8

// The degrees to which a restarted broker can verify that its logs have lost no records.
const (
	LogCompletenessUnknown LogCompleteness = 0 // an I/O error was seen, or nothing is known
	LogCompletenessSynced  LogCompleteness = 1 // synced data is intact; the machine rebooted without a clean shutdown
	LogCompletenessFull    LogCompleteness = 2 // all data is intact: a clean shutdown, or no reboot since
)

// FenceBroker fences a broker and applies Changes. It skips changes that conflict with earlier ones.
type FenceBroker struct {
	ID          BrokerID
	Incarnation uuid.UUID // precondition
	Changes     []PartitionChange
}

// DrainBroker marks a broker as draining for a controlled shutdown, or removes that mark. It
// applies Changes as FenceBroker does.
type DrainBroker struct {
	ID          BrokerID
	Incarnation uuid.UUID // precondition
	Draining    bool
	Changes     []PartitionChange
}

// UnregisterBroker removes a fenced broker from the image. Partitions keep it in their replica
// lists.
type UnregisterBroker struct {
	ID          BrokerID
	Incarnation uuid.UUID // precondition
}

// ReserveBrokerID reserves a broker id for the new node that generated Request.
// Image.ReservedBrokerID returns that id until the node registers. Repeating the request changes
// nothing.
type ReserveBrokerID struct {
	Request uuid.UUID
	Want    BrokerID // NoBroker: the next free one
}

// AlterPartitions applies each change independently. The command fails only if all changes do. Broker is the proposer: a leader
// with its incarnation, or NoBroker for the controller.
type AlterPartitions struct {
	Broker      BrokerID
	Incarnation uuid.UUID
	Changes     []PartitionChange
}

// Member is a broker in an ISR, with the incarnation (one run of its process) that was found to be
// in sync. A zero incarnation is not checked, and is allowed only for existing ISR members.
type Member struct {
	Broker      BrokerID
	Incarnation uuid.UUID
}

// ElectionKind is the kind of leader election.
type ElectionKind int8

// The kinds of changes. After a recovery or an unclean election, the ISR holds only the leader and
// the ELR is empty.
const (
	ElectionClean    ElectionKind = 0 // the leader comes from the ISR or the ELR
	ElectionRecovery ElectionKind = 1 // the leader has the longest log in LastKnown; see Partition.Unverified
	ElectionUnclean  ElectionKind = 2 // the leader is any replica, and records may be lost
)

// PartitionChange is the complete new state of a partition, conditional on its two epochs.
// LastKnown and Unverified are derived from it.
type PartitionChange struct {
	TopicID        uuid.UUID
	Partition      int32
	LeaderEpoch    LeaderEpoch    // precondition
	PartitionEpoch PartitionEpoch // precondition

	Kind     ElectionKind
	Leader   BrokerID
	NewEpoch bool // raise the leader epoch even though the leader stays
	ISR      []Member
	ELR      []BrokerID
	Replicas []BrokerID
	Adding   []BrokerID
	Removing []BrokerID
	// MinInsync is how many members the ISR needs for the high watermark to move, as the proposer sees it: the smaller
	// of min.insync.replicas and the number of replicas. An ISR of that size leaves no ELR.
	MinInsync int32
}

// CreateTopic adds a topic. Partitions lists the replicas of each partition, with the preferred
// leader first. The ISR consists of the replicas that are registered, unfenced and not draining,
// and the first of them leads. If there is none, the ISR consists of all replicas, since the
// partition has no records that they could be missing.
type CreateTopic struct {
	ID         uuid.UUID
	Name       string
	Partitions [][]BrokerID
	Configs    map[string]string
	// LeaderEpoch is the first leader epoch of all partitions. It is 0, except for imported topics,
	// whose logs already have epochs.
	LeaderEpoch LeaderEpoch
	// Ingest, unless nil, creates the partitions as ingesting partitions, which a mirror or a
	// restore fills. Their first epoch may then be higher.
	Ingest *Ingest
}

// DeleteTopic removes a topic and its settings.
type DeleteTopic struct{ ID uuid.UUID }

// CreatePartitions adds partitions to a topic. The topic must currently have Count partitions.
type CreatePartitions struct {
	ID    uuid.UUID
	Count int32 // precondition
	New   [][]BrokerID
	// Ingest, unless nil, creates the new partitions as ingesting partitions, which a mirror or a
	// restore fills. It is required if the topic already has such a partition.
	Ingest *Ingest
}

// SetConfigs changes the settings of a resource: it applies Delete first, then Set. A change of
// min.insync.replicas empties the ELR of the affected partitions, because with a lower minimum the
// high watermark advances without the ELR members. If CheckVersion is set, the resource's
// Image.ConfigVersion must equal Version.
type SetConfigs struct {
	Resource     Resource
	Set          map[string]string
	Delete       []string
	CheckVersion bool
	Version      uint64
}

// AllocateProducerIDs gives a broker the next Count producer ids. They are then in Broker.ProducerIDs of the image. The
// incarnation must be the registered one.
type AllocateProducerIDs struct {
	Broker      BrokerID
	Incarnation uuid.UUID
	Count       int32 // 1 to MaxProducerIDBlock
}

// MaxProducerIDBlock bounds AllocateProducerIDs.
const MaxProducerIDBlock = 1_000_000

func (SetClusterID) isCommand()        {}
func (RegisterBroker) isCommand()      {}
func (FenceBroker) isCommand()         {}
func (DrainBroker) isCommand()         {}
func (UnregisterBroker) isCommand()    {}
func (ReserveBrokerID) isCommand()     {}
func (AlterPartitions) isCommand()     {}
func (CreateTopic) isCommand()         {}
func (DeleteTopic) isCommand()         {}
func (CreatePartitions) isCommand()    {}
func (SetConfigs) isCommand()          {}
func (AllocateProducerIDs) isCommand() {}
