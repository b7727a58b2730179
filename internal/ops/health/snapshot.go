package health

import (
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// SnapshotParts is a set of the optional parts of a Snapshot, each of which takes additional
// requests to gather. The field Cluster is always filled.
type SnapshotParts uint8

// The parts, and the fields of Snapshot that each one fills.
const (
	SnapshotTopics       SnapshotParts = 1 << iota // fills Live and Topics
	SnapshotLogs                                   // fills Logs and LogErrors
	SnapshotDisks                                  // fills Disks and Growth; Karst brokers report both in Cluster
	SnapshotTransactions                           // fills Hanging
	SnapshotMirrors                                // fills MirrorStatus
	SnapshotArchive                                // fills Archive
	SnapshotBalance                                // fills Balance
	SnapshotGroups                                 // fills Groups

	AllSnapshotParts SnapshotParts = 1<<iota - 1
)

// partNames describes each part, in the order of the constants.
var partNames = [...]string{
	"topics", "logs", "disks", "transactions", "mirrors", "the object store", "the balance of the brokers", "groups",
}

// Snapshot is the data that was gathered about a cluster, and the input of the checks. Support
// bundles encode it as JSON, so its keys must not change.
type Snapshot struct {
	Cluster              // empty for Apache Kafka
	Taken     time.Time  // by the clock of the process that gathered the snapshot
	Live      []Listener // the brokers that Metadata lists, by id
	Topics    []Topic    // the topics that the user may describe, by name
	Logs      []kctlmsg.DescribeLogsResponse
	LogErrors map[int32]string `json:"Silent"` // why a live broker did not describe its logs
	Disks     []Disk           // of Apache Kafka
	Growth    bool             // SnapshotDisks was requested, so the brokers' reports of growth are used
	LowSpace  []LowSpaceDisk   `json:"Crowded"` // see LowSpaceDisks
	Hanging   []kctlmsg.OpenTxn
	Groups    []kctlmsg.GroupProgress // the groups that the user may describe
	Gaps      []MissingInput

	// Gathered is the set of parts that were requested. Gaps lists what is missing from them.
	Gathered SnapshotParts

	GroupsLeftOut, LiveGroupsLeftOut int // see kctlmsg.GroupLagsResponse
	UnsureGroups                     []string

	MirrorStatus []kctlmsg.Mirror
	Archive      ArchiveReports
	Balance      kctlmsg.BalanceStatus
	// Recheck is a second snapshot, taken after RecheckDelay, or nil. Checks use it to rule out
	// transient problems.
	Recheck *Snapshot `json:"Later"`
}

// Listener is the address that a live broker advertises.
type Listener struct {
	Broker int32
	Host   string
	Port   int32
}

// Topic is a topic with the settings that the checks read.
type Topic struct {
	Name       string
	Internal   bool
	Partitions []Partition
	// The settings are zero if the user may not describe them. MinISR is the configured value, also
	// where that exceeds the number of replicas.
	MinISR          int
	MinISRIsDefault bool
	Unclean         bool
	CleanupPolicy   string
}

// Partition is the placement of a partition. Adding and Removing are those of a running reassignment.
type Partition struct {
	Index, Leader                   int32
	Replicas, ISR, Adding, Removing []int32
}

// Disk is the space of a log directory, in bytes.
type Disk struct {
	Broker        int32
	Path          string
	Total, Usable int64
}

// UsedFraction returns the used fraction, from 0 to 1.
func (d Disk) UsedFraction() float64 {
	if d.Total <= 0 {
		return 0
	}
	return 1 - float64(d.Usable)/float64(d.Total)
}

// RecheckDelay returns how long to wait before gathering the second snapshot, Recheck, for the
// checks. It returns 0 if they need none.
func (s *Snapshot) RecheckDelay(checks []Check) (delay time.Duration) {
	for _, c := range checks {
		if c.recheckDelay != nil {
			delay = max(delay, c.recheckDelay(s))
		}
	}
	return delay
}

// LagGracePeriod is how long a replica, a broker's metadata or a transaction marker may lag without
// being reported.
const LagGracePeriod = 2 * time.Second

func recheckIf(suspect bool) time.Duration {
	if suspect {
		return LagGracePeriod
	}
	return 0
}

// latest returns the second snapshot if there is one, and otherwise s.
func (s *Snapshot) latest() *Snapshot {
	if s.Recheck != nil {
		return s.Recheck
	}
	return s
}

func (s *Snapshot) topic(name string) Topic {
	byName := func(t Topic, name string) int { return strings.Compare(t.Name, name) }
	if i, ok := slices.BinarySearchFunc(s.Topics, name, byName); ok {
		return s.Topics[i]
	}
	return Topic{Name: name}
}

func (s *Snapshot) alive(id int32) bool {
	return slices.ContainsFunc(s.Live, func(l Listener) bool { return l.Broker == id })
}
