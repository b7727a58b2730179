package clusterview

import (
	"strconv"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Count is a non-negative value that may be UnknownCount.
type Count int64

// UnknownCount is the value of a Count that depends on a broker which did not report.
const UnknownCount Count = -1

// Known reports whether c has a value.
func (c Count) Known() bool { return c >= 0 }

// Plus returns the sum, which is UnknownCount if either operand is.
func (c Count) Plus(d Count) Count {
	if !c.Known() || !d.Known() {
		return UnknownCount
	}
	return c + d
}

// Max returns the larger value, which is UnknownCount if either operand is.
func (c Count) Max(d Count) Count {
	if !c.Known() || !d.Known() {
		return UnknownCount
	}
	return max(c, d)
}

// MarshalJSON writes UnknownCount as null.
func (c Count) MarshalJSON() ([]byte, error) {
	if !c.Known() {
		return []byte("null"), nil
	}
	return strconv.AppendInt(nil, int64(c), 10), nil
}

// View is a snapshot of the cluster's state. It is shared: do not modify it. It is not filtered by
// ACLs.
type View struct {
	At         time.Time
	Image      *metadata.Image
	Controller int32 // -1: none
	// KnownController is like Controller, but is also set if the controller receives this broker's
	// requests and cannot connect back to it.
	KnownController int32
	// LastContact is, while there is no controller, the time since this broker last heard from one.
	// It is -1 if the broker never has.
	LastContact time.Duration
	Brokers     []Broker // sorted by id
	Topics      []Topic  // sorted by name
	Groups      []Group  // sorted by id
	// Unreported lists the brokers that did not send a report. The groups that they coordinate are
	// missing.
	Unreported []int32
	// GroupsComplete reports whether every coordinator has listed its groups.
	GroupsComplete bool
	// UnmeasuredGroups counts the Groups whose lag was not measured. They have no Topics, and are
	// not included in Lag.
	UnmeasuredGroups int
	Health
	Rates
	Size, Lag Count

	reports map[metadata.BrokerID]*report
	// holders lists, for each topic, the brokers whose reports include it, so that the cost of
	// joining a topic does not grow with the number of brokers.
	holders map[uuid.UUID][]metadata.BrokerID
}

// Health counts partitions by their replication state. It is converted to metadata.PartitionCounts,
// so the two must have the same fields.
type Health struct {
	Partitions      int `json:"partitions"`
	Leaderless      int `json:"leaderless"`
	UnderReplicated int `json:"under_replicated"`
	UnderMinISR     int `json:"under_min_isr"`
	Moving          int `json:"moving"`
	NotPreferred    int `json:"not_preferred"`
}

// Rates is client traffic per second, averaged over the last 5 to 60 seconds and rounded up.
type Rates struct {
	BytesIn   Count `json:"bytes_in_per_second"`
	BytesOut  Count `json:"bytes_out_per_second"`
	RecordsIn Count `json:"records_in_per_second"`
}

// Broker is a registered broker. View.Image has its endpoints.
type Broker struct {
	ID          int32  `json:"id"`
	Rack        string `json:"rack"`
	State       string `json:"state"`            // alive, fenced, draining
	ReportError string `json:"silent,omitempty"` // why the broker did not report
	Leaders     int    `json:"leaders"`
	Replicas    int    `json:"replicas"`
	OutOfSync   int    `json:"replicas_out_of_sync"`
	Rates
	Size        Count          `json:"size_bytes"`
	Connections Count          `json:"connections"`
	Node        *kctlmsg.Node  `json:"node"` // nil if ReportError is set
	Requests    []RequestStats `json:"requests"`
	Security    Security       `json:"security"`
}

// Security is the state of a broker's TLS certificates and authentication.
type Security struct {
	Certificates []Certificate  `json:"certificates"`
	FailedLogins []AuthFailures `json:"failed_logins"`
}

// Certificate describes the TLS certificate that a listener uses.
type Certificate kctlmsg.Certificate

// AuthFailures counts the failed authentication attempts on one listener with one mechanism since
// the broker started.
type AuthFailures struct {
	Listener  string `json:"listener"`
	Mechanism string `json:"mechanism"`
	Total     int64  `json:"total"`
}

// RequestStats describes a broker's requests of one API. The latency quantiles are estimated from a
// histogram of the last one to two minutes, and include the time that a request was parked. They
// are zero without recent requests.
type RequestStats struct {
	API   string        `json:"api"`
	Total int64         `json:"total"` // since the broker started
	P50   time.Duration `json:"p50_ns"`
	P95   time.Duration `json:"p95_ns"`
	P99   time.Duration `json:"p99_ns"`
}

// Topic summarizes a topic's partitions.
type Topic struct {
	Name              string `json:"topic"`
	Internal          bool   `json:"internal"`
	ReplicationFactor int    `json:"replication_factor"`
	Health
	Rates
	Size     Count      `json:"size_bytes"` // of the leaders' logs
	DiskSize Count      `json:"disk_bytes"` // of the replicas on brokers that are not fenced
	Records  Count      `json:"records"`    // between the log starts and the high watermarks
	Groups   []TopicLag `json:"groups"`     // the largest lag first
}

// Partition is a partition's metadata and its leader's log.
type Partition struct {
	Index int32
	*metadata.Partition
	Start, Stable, HighWatermark, Size Count
}

// Group describes a group of any type, with its lag. It is sent between brokers in gob, so its
// fields, and those of the types that it contains, must not be renamed; see call.
type Group struct {
	ID           string     `json:"group"`
	Type         string     `json:"type"` // classic, consumer, share, streams
	State        string     `json:"state"`
	ProtocolType string     `json:"protocol_type"`
	Assignor     string     `json:"assignor"`
	Coordinator  int32      `json:"coordinator"`
	Members      int        `json:"members"`
	IdleMembers  int        `json:"idle_members"` // members without an assigned partition
	Commits      int64      `json:"commits"`      // offsets that the coordinator has read or written
	Lag          Count      `json:"lag"`
	TimeLagMs    Count      `json:"time_lag_ms"`
	Topics       []TopicLag `json:"topics"` // sorted by name
	// Progress is not filtered by the user's ACLs; no part of a View is.
	Progress kctlmsg.GroupProgress `json:"-"`
}

// TopicLag is a group's progress in a topic that it subscribes to or has offsets in.
type TopicLag struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Lag       Count  `json:"lag"`         // a partition without an offset counts from its log start
	TimeLagMs Count  `json:"time_lag_ms"` // age of the oldest unread record; see lag.CountsInTimeLag
	Members   int    `json:"members"`     // members that are assigned partitions of the topic
	Assigned  int    `json:"assigned_partitions"`

	// Changelog indicates that the topic is excluded from the group's lag; see
	// lag.TopicUsage.IsChangelog. Lag and TimeLagMs are then 0, but the Positions keep their
	// values.
	Changelog bool `json:"-"`
	// MeasuredLag and MeasuredTimeLagMs omit the partitions that could not be measured. They are
	// UnknownCount if some were omitted and the remainder is 0; see lag.Aggregate.
	MeasuredLag, MeasuredTimeLagMs Count `json:"-"`
	// Offsets counts the partitions with a committed offset. OffsetSum and CommittedLag cover only those.
	Offsets                 int   `json:"-"`
	OffsetSum, CommittedLag Count `json:"-"`
	// Positions is indexed by partition. A View of a large cluster leaves it out.
	Positions []Position `json:"partitions,omitempty"`
}

// Position is a group's progress in a partition.
type Position struct {
	Committed Count `json:"committed"` // for a share group, its start offset; UnknownCount: none
	End       Count `json:"end"`
	Lag       Count `json:"lag"`
	TimeLagMs Count `json:"time_lag_ms"`
	// These flags indicate whether the partition is counted in the field of the same name in
	// kctlmsg.TopicProgress.
	Waiting, Stuck, Held bool `json:"-"`
}

// GroupDetail is a group with all its Positions.
type GroupDetail struct {
	Group
	MemberList []Member          `json:"member_list"`
	Rebalances []group.Rebalance `json:"rebalances"` // oldest first
}

// Member is a member of a group.
type Member struct {
	ID         string             `json:"member_id"`
	InstanceID string             `json:"instance_id"`
	ClientID   string             `json:"client_id"`
	Host       string             `json:"host"`
	Assignment map[string][]int32 `json:"assignment"`
}

// ClientKey holds the attributes by which connections are grouped into one Client.
type ClientKey struct {
	ClientID  string `json:"client_id"`
	Software  string `json:"software"`
	Version   string `json:"software_version"`
	Principal string `json:"principal"`
	Host      string `json:"host"`
	Listener  string `json:"listener"`
}

// Client sums up the open connections that have the same ClientKey.
type Client struct {
	ClientKey
	Connections map[int32]int      `json:"connections"` // by broker
	Requests    int64              `json:"requests"`
	ThrottledMs int64              `json:"throttled_ms"`
	APIs        map[string]int16   `json:"api_versions"` // the lowest version in use
	Telemetry   []telemetry.Metric `json:"telemetry"`    // sorted by name
}

// SeriesKind is a metric of which the broker keeps a history.
type SeriesKind int8

// The metrics that have a history. The first two are measured per topic, and the last per group.
const (
	SeriesBytesIn SeriesKind = iota
	SeriesBytesOut
	SeriesLag
)

// Series identifies one time series in the history.
type Series struct {
	Of      SeriesKind
	Name    string // of the topic or group
	Cluster bool   // selects the cluster's total; Name is then ignored
}

// History holds one data point per minute for each requested series.
type History struct {
	Start  time.Time // the time of the first data point
	Points [][]Count // by series
}
