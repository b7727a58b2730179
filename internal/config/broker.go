package config

import "time"

// Broker holds a broker's settings as typed values. The comments on its fields name the options
// that they come from.
type Broker struct {
	NodeID      int32  // node.id, broker.id; -1: not given
	Rack        string // broker.rack; empty: none
	ClusterName string // karst.cluster.name
	ClusterID   string // karst.cluster.id: the id of a new cluster, 22 characters; empty: random

	Listeners []Listener // listeners: at least one
	// Advertised holds the address advertised for each of Listeners, in the same order (advertised.listeners). Host is empty
	// for a wildcard listener without an advertised address; configload.Load fills it in. Port 0 means the bound port.
	Advertised []Listener
	HTTPAddr   string // karst.http.addr without its scheme, host:port; empty: not opened
	Console    bool   // karst.console
	// PublicMetrics is karst.metrics.public.
	PublicMetrics bool

	ConsoleRecords bool     // karst.console.records
	ConsoleWrite   bool     // karst.console.write
	HTTPHosts      []string // karst.http.hosts
	HTTPOrigins    []string // karst.http.origins, as browsers write them
	// HTTPPlain is set if HTTPAddr has no TLS although another HTTP port has; see UsesHTTPS.
	HTTPPlain bool

	RESTPort      HTTPPort // karst.rest.addr
	RegistryPort  HTTPPort // karst.registry.addr
	RegistryTopic string   // karst.registry.topic

	SingleSignOn    *SingleSignOn // nil: off
	NoHTTPPasswords bool          // karst.http.passwords is false

	// OptionalAddrs lists the addresses among Listeners and HTTPAddr that are only defaults. If
	// such an address is in use, the broker starts without listening on it.
	OptionalAddrs []string
	// ExtraHosts maps the address of a port to further IP addresses on which that port listens.
	// configload.Load fills it in for a host name that resolves to a loopback address.
	ExtraHosts map[string][]string
	Security   map[string]ListenerSecurity // by listener name, and HTTPListener; a PLAINTEXT listener has no entry

	Data    string   // karst.data: holds raft/, and log/ unless LogDirs is set
	LogDirs []string // log.dirs or log.dir, else Data/log
	Import  bool     // karst.import: import the topics in Kafka's data directories when the broker first starts
	// AcceptLoss is karst.import.accept.loss: import Kafka's data even if some of it cannot be
	// kept.
	AcceptLoss bool

	InitialTopics []InitialTopic // karst.create.topics

	Network      Network
	Topics       Topics
	Storage      Storage
	Fetch        Fetch
	ReplicaFetch ReplicaFetch
	Groups       Groups
	Share        Share
	Transactions Transactions
	Process      Process
	Metrics      Metrics
	Notify       Notify
	Cluster      Cluster

	Authorization    Authorization
	FirstUsers       []InitialUser // karst.admin.user, karst.client.users
	DelegationTokens DelegationTokens
	Quotas           Quotas
	Mirror           Mirror
	Store            ObjectStore
	Archive          Archive

	// Outdated lists the static settings that are still interpreted as an earlier release did.
	// Package internal/node/configload fills it in, and sets BootstrapError if a new cluster must not be
	// created with those settings.
	Outdated       []ProblematicSetting
	BootstrapError error
	// Ephemeral describes which of the broker's directories will be lost with its container, and
	// why. Package internal/node/configload fills it in.
	Ephemeral string
	// AllowEmpty (karst.allow.empty) names the protections that an empty value may turn off.
	AllowEmpty []string
	// SecretFiles are the files from which package internal/node/configload has read secrets.
	SecretFiles []string
}

// Network holds the limits on client connections and requests.
type Network struct {
	MaxRequestBytes       int32            // socket.request.max.bytes
	QueuedMaxRequestBytes int64            // queued.max.request.bytes: memory for requests being read; -1: chosen by the server
	MaxConnections        int32            // max.connections, per broker
	MaxConnectionsPerIP   int32            // max.connections.per.ip; 0: no limit; -1: only PerIPOverrides
	PerIPOverrides        map[string]int32 // max.connections.per.ip.overrides, by host or address
	PerListener           map[string]int   // listener.name.NAME.max.connections, by listener name
	IdleTimeout           time.Duration    // connections.max.idle.ms; -1 (never) becomes a century
}

// Topics are the rules for creating and deleting topics.
type Topics struct {
	AutoCreate        bool  // auto.create.topics.enable
	NumPartitions     int32 // num.partitions
	ReplicationFactor int16 // default.replication.factor; 0: not set, see Topics.DefaultReplicationFactor
	DeleteEnable      bool  // delete.topic.enable
	// MaxDescribePartitions limits the partitions in a DescribeTopicPartitions response
	// (max.request.partition.size.limit).
	MaxDescribePartitions int32
}

// DefaultReplicationFactor is how many replicas a topic gets when neither its creator nor
// default.replication.factor specifies a number: one on each broker, at most three.
func (t Topics) DefaultReplicationFactor(brokers int) int16 {
	if t.ReplicationFactor > 0 {
		return t.ReplicationFactor
	}
	return int16(max(1, min(3, brokers)))
}

// Storage configures the background work of the log directories.
type Storage struct {
	RetentionCheckInterval time.Duration // log.retention.check.interval.ms
	FlushInterval          time.Duration // karst.flush.interval.ms; 0: never
	RecoveryPointInterval  time.Duration // log.flush.offset.checkpoint.interval.ms
	HighWatermarkInterval  time.Duration // replica.high.watermark.checkpoint.interval.ms
	RecoveryThreads        int           // num.recovery.threads.per.data.dir
	DiskStall              time.Duration // karst.disk.stall.ms: a slower write stalls its directory; 0: never
	MetadataStall          time.Duration // karst.metadata.stall.ms: a slower write to the metadata log ends the process
	DiskReserve            DiskReserve   // karst.disk.reserve
	PageWindow             int64         // karst.page.cache.window.bytes; -1: derived from the memory size
	ReplayBytesPerSecond   int64         // karst.replay.bytes.per.second; 0: no limit; -1: derived from the number of cores
	Cordoned               []string      // cordoned.log.dirs
	MoveBytesPerSecond     int64         // replica.alter.log.dirs.io.max.bytes.per.second
	Cleaner                Cleaner
	ScrubInterval          time.Duration // karst.scrub.interval.ms
	ScrubBytesPerSecond    int64         // karst.scrub.bytes.per.second; 0: no scrubbing
}

// Cleaner configures log compaction.
type Cleaner struct {
	Enable         bool          // log.cleaner.enable
	Threads        int           // log.cleaner.threads
	DedupeBytes    int64         // log.cleaner.dedupe.buffer.size, of all threads together
	LoadFactor     float64       // log.cleaner.io.buffer.load.factor
	BytesPerSecond float64       // log.cleaner.io.max.bytes.per.second, of all threads together
	Backoff        time.Duration // log.cleaner.backoff.ms
}

// Fetch holds the limits on Fetch responses and sessions.
type Fetch struct {
	MaxBytes     int32 // fetch.max.bytes
	SessionSlots int   // max.incremental.fetch.session.cache.slots (KIP-227); -1: none
}

// ReplicaFetch configures how followers fetch from their leaders.
type ReplicaFetch struct {
	MaxLag           time.Duration // replica.lag.time.max.ms
	MaxWait          time.Duration // replica.fetch.wait.max.ms
	MinBytes         int32         // replica.fetch.min.bytes
	MaxBytes         int32         // replica.fetch.max.bytes, of one partition
	MaxResponseBytes int32         // replica.fetch.response.max.bytes
	Backoff          time.Duration // replica.fetch.backoff.ms: the longest delay after an error
	Timeout          time.Duration // replica.socket.timeout.ms
	RackAware        bool          // replica.selector.class: consumers read from followers in their rack (KIP-392)
}

// Transactions configures the transaction coordinator.
type Transactions struct {
	MaxTimeout     time.Duration // transaction.max.timeout.ms
	AbortInterval  time.Duration // transaction.abort.timed.out.transaction.cleanup.interval.ms
	Expiry         time.Duration // transactional.id.expiration.ms
	ExpireInterval time.Duration // transaction.remove.expired.transaction.cleanup.interval.ms
	Verify         bool          // transaction.partition.verification.enable
}

// Groups configures consumer groups and __consumer_offsets.
type Groups struct {
	MinSession       time.Duration // group.min.session.timeout.ms
	MaxSession       time.Duration // group.max.session.timeout.ms
	InitialDelay     time.Duration // group.initial.rebalance.delay.ms
	MaxSize          int           // group.max.size, in members
	MaxMetadataBytes int           // offset.metadata.max.bytes
	Retention        time.Duration // offsets.retention.minutes
	RetentionCheck   time.Duration // offsets.retention.check.interval.ms
	CommitTimeout    time.Duration // offsets.commit.timeout.ms
	LoadBufferBytes  int           // offsets.load.buffer.size
	Partitions       int32         // offsets.topic.num.partitions; used only at creation
	SegmentBytes     int32         // offsets.topic.segment.bytes, at least 1 MiB; used only at creation
	// ReplicationFactor is offsets.topic.replication.factor. It applies only when
	// __consumer_offsets is created; see Groups.OffsetsTopicReplicationFactor.
	ReplicationFactor int16
	Codec             int8 // offsets.topic.compression.codec, by Kafka's number

	NewPartitionsFromStart bool // karst.group.new.partitions.from.start
}

// OffsetsTopicReplicationFactor returns the replication factor of __consumer_offsets: the
// configured one, capped at the number of brokers.
func (g Groups) OffsetsTopicReplicationFactor(brokers int) int16 {
	return int16(max(1, min(int(g.ReplicationFactor), brokers)))
}

// Process holds the process-wide settings.
type Process struct {
	MemoryLimit int64  // karst.memory.limit in bytes; 0: chosen at startup
	LogLevel    string // karst.log.level
	LogFormat   string // karst.log.format: text, json, or auto for text on a terminal and json elsewhere
}

// Cluster holds the settings for a cluster of several brokers.
type Cluster struct {
	// Enabled reports that a setting below was given, which opens the cluster and gossip ports. Otherwise the broker runs
	// standalone, unless its data belongs to a multi-broker cluster.
	Enabled                       bool
	Name                          string // karst.cluster.name
	ClusterAddr, ClusterAdvertise string // karst.cluster.addr, karst.cluster.advertise; the first one is never empty
	GossipAddr, GossipAdvertise   string // karst.gossip.addr, karst.gossip.advertise; the first one is never empty
	GossipKeyFile                 string // karst.gossip.key.file
	// karst.cluster.tls: ClusterTLSOff, ClusterTLSAllow, ClusterTLSRequire, or empty if neither it nor a certificate is set
	TLS                    string
	TLSCert, TLSKey, TLSCA string   // karst.cluster.tls.*: all or none
	TLSCRL                 string   // karst.cluster.tls.crl
	Bootstrap              bool     // karst.bootstrap
	BootstrapExpect        int32    // karst.bootstrap.expect
	Join                   []string // karst.join
	// FromVoters is set if these settings were derived from Kafka's controller quorum. With
	// AnyClusterPort, the port of ClusterAddr is only a preference.
	FromVoters, AnyClusterPort bool
}

// Warning describes a setting that is accepted but does not have the effect that its user may
// expect.
type Warning struct {
	Names []string // options, in order
	Text  string   // a sentence in lower case without the names
}

// Listener is one address that clients connect to.
type Listener struct {
	Name     string // upper case, "PLAINTEXT" unless named otherwise
	Host     string // empty: every interface
	Port     int32  // 0: any free one
	Protocol string // security protocol: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL
}

// Addr is host:port, with brackets around an IPv6 address.
func (l Listener) Addr() string { return joinHostPort(l.Host, l.Port) }

// String is NAME://host:port, the form of the listeners option.
func (l Listener) String() string { return l.Name + "://" + l.Addr() }

// ParseBroker converts the static settings, canonical or as written, to typed ones. It rejects
// invalid and unsupported settings (*ValueError and *ConflictError, joined), and warns about those
// that have no effect.
func ParseBroker(static map[string]string) (*Broker, []Warning, error) {
	return ResolveBroker(Layers{Static: static})
}

// The values of karst.cluster.tls.
const (
	ClusterTLSOff     = "off"
	ClusterTLSAllow   = "allow"
	ClusterTLSRequire = "require"
)
