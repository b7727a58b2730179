package protocol

import (
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
)

// FetchRequest is a Fetch request, versions 0 to 18. It is valid until ReleaseRequest is called or
// the call is completed; its frame is released before Serve is called. Strings are copies and may
// be kept. Fields that a version does not have are set to the default from Kafka's schema.
type FetchRequest struct {
	ReplicaID    int32 // -1: a client (from v15 on, in the replica state tag, KIP-903)
	ReplicaEpoch int64 // v15+; -1: none
	MaxWait      time.Duration
	MinBytes     int32
	MaxBytes     int32 // v3+
	Isolation    int8  // v4+; 1: read committed
	SessionID    int32 // v7+
	SessionEpoch int32 // v7+; -1: no session
	Topics       []FetchTopic
	Forgotten    []ForgottenTopic // v7+
	Rack         string           // v11+
	ClusterID    string           // v12+, tag
	HasClusterID bool
	Pipelining   RequestPipelining // Karst's own tag

	partitions []FetchPartition // backing array of the partitions in Topics
	indexes    []int32          // backing array of the partitions in Forgotten
}

// FetchTopic identifies its topic by name up to v12, and by id from v13 on.
type FetchTopic struct {
	Name       string
	ID         uuid.UUID
	Partitions []FetchPartition
}

// FetchPartition specifies the offset and the maximum size to read from one partition.
type FetchPartition struct {
	Index            int32
	CurrentEpoch     int32 // v9+; -1: not checked
	Offset           int64
	LastFetchedEpoch int32 // v12+; -1: none
	MaxBytes         int32
	LogStart         int64           // v5+; a follower's log start, -1 for clients
	DirectoryID      uuid.UUID       // v17+, tag
	HighWatermark    int64           // v18+, tag; the follower's (KIP-1166); MaxInt64: absent
	AgreedStart      AgreedLogStart  // Karst's own tag
	SyncedEnd        int64           // Karst's own tag; the follower's synced offset; -1: absent
	Grant            FetchFlowCredit // Karst's own tag
}

// ForgottenTopic lists partitions that leave a fetch session.
type ForgottenTopic struct {
	Name       string
	ID         uuid.UUID
	Partitions []int32
}

// NewFetchAPI returns the API for Fetch, which uses the hand-written decoder.
func NewFetchAPI(minVersion, maxVersion int16, serve func(*Call, *FetchRequest)) API {
	return API{Key: keyFetch, Min: minVersion, Max: maxVersion, nonBlocking: true, Serve: func(c *Call) {
		req := fetchRequests.Get().(*FetchRequest)
		c.request = req
		if err := c.decodeProduceOrFetch(req); err != nil {
			c.CloseWithError(err)
			return
		}
		c.ReleaseBody()
		serve(c, req)
	}}
}

// FetchResponse is the response to a Fetch request of any version. Fields that a version does not
// have are omitted.
type FetchResponse struct {
	ThrottleTime time.Duration
	ErrorCode    int16 // v7+
	SessionID    int32 // v7+; 0: no session
	Committed    bool  // idle partitions have an empty list of aborted transactions, not a null one
	Topics       []FetchTopicResult
	Endpoints    []Endpoint         // v16+: addresses of the leaders that the results name
	Pipelining   ResponsePipelining // a Karst-specific tag; if set, it is sent instead of Endpoints
}

// FetchTopicResult holds the results of a topic, which is identified by name or id, as in the
// request.
type FetchTopicResult struct {
	Name       string
	ID         uuid.UUID
	Partitions []FetchPartitionResult
	Idle       []IdlePartitionResult // ordered by After
}

// IdlePartitionResult is the short form of a FetchPartitionResult that has nothing but offsets. A
// client without a session gets one for nearly every partition in every response.
type IdlePartitionResult struct {
	Index int32
	After int32 // how many of the topic's Partitions precede this entry

	HighWatermark, StableOffset, LogStart int64
}

// FetchPartitionResult is the result for one partition. At most one of Records and Bytes is set. With neither, the record
// set is empty and not null, as in Apache Kafka.
type FetchPartitionResult struct {
	Index         int32
	ErrorCode     int16
	HighWatermark int64
	StableOffset  int64                // v4+
	LogStart      int64                // v5+
	Aborted       []AbortedTransaction // v4+; nil is sent as null, which is right for read uncommitted
	Preferred     int32                // v11+; replica to read from, if HasPreferred; sent as -1 otherwise
	HasPreferred  bool
	Records       FileRange   // EncodeFetchResponse takes ownership
	Bytes         []byte      // copied by EncodeFetchResponse
	Diverging     *EpochEnd   // v12+
	Leader        *LeaderHint // v12+ on the wire; Kafka sends it from v16 on

	// RemovedBelow and RemovalVersion report to a follower what compaction has removed. They are
	// sent unless the version is 0.
	RemovedBelow, RemovalVersion int64
	// ProducersDroppedBelow reports to a follower that the leader has dropped the state of the idle
	// producers whose last batch is below this offset. It is sent unless it is 0.
	ProducersDroppedBelow int64
	// SyncNow asks a follower to sync its log and to report that immediately.
	SyncNow bool
	// LeaderHasTail, together with Diverging, indicates that the leader has all the offsets that
	// the follower must truncate, so that they are only fetched again.
	LeaderHasTail bool
	// LossPoint is sent to a follower unless it is nil.
	LossPoint *LeaderLossPoint
	// AgreedStart and MustRebuild are sent to a follower if AgreedStart.Reported is set.
	// MustRebuild asks the follower to rebuild its log, which is missing old records.
	AgreedStart AgreedLogStart
	MustRebuild bool
	// Position is sent to a follower unless its run is 0.
	Position FetchStreamPosition
}

// LeaderLossPoint notifies a follower that its leader may be missing committed records. The numbers
// are those of an incomplete.LossPoint.
type LeaderLossPoint struct {
	Epoch                      int32
	Offset, HolesFrom, HolesTo int64
	Unverified                 bool
}

// AbortedTransaction is an aborted transaction in the returned range. A read_committed consumer drops its records from First
// on.
type AbortedTransaction struct{ ProducerID, First int64 }

// EpochEnd is the largest epoch that leader and follower may share, and its end offset in the leader's log.
type EpochEnd struct {
	Epoch int32
	End   int64
}
