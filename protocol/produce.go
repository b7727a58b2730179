package protocol

import (
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
)

// ProduceRequest is a Produce request, versions 0 to 13, whose records point into its frame. It is
// valid until ReleaseRequest is called or the call is completed; ReleaseBody invalidates the
// records earlier. Names are copies and may be kept.
type ProduceRequest struct {
	TransactionalID    string
	HasTransactionalID bool // false: null (also before v3)
	Acks               int16
	Timeout            time.Duration // as sent: may be negative
	Topics             []ProduceTopic

	partitions []ProducePartition // backing array of the partitions in Topics
}

// ProduceTopic identifies its topic by name up to v12, and by id from v13 on (KIP-516).
type ProduceTopic struct {
	Name       string
	ID         uuid.UUID
	Partitions []ProducePartition
}

// ProducePartition has the records for one partition; nil means null.
type ProducePartition struct {
	Index   int32
	Records []byte
}

// NewProduceAPI returns the API for Produce, which uses the hand-written decoder.
func NewProduceAPI(minVersion, maxVersion int16, serve func(*Call, *ProduceRequest)) API {
	return API{Key: keyProduce, Min: minVersion, Max: maxVersion, nonBlocking: true, Serve: func(c *Call) {
		req := produceRequests.Get().(*ProduceRequest)
		c.request = req
		if err := c.decodeProduceOrFetch(req); err != nil {
			c.CloseWithError(err)
			return
		}
		serve(c, req)
	}}
}

// ProduceResponse is the response to a Produce request of any version. Fields that a version does
// not have are omitted.
type ProduceResponse struct {
	Topics       []ProduceTopicResult
	ThrottleTime time.Duration
	Endpoints    []Endpoint // v10+: addresses of the leaders that the results name
	TxnID        string     // of the request; not sent, but identifies the producer in the error statistics
}

// ProduceTopicResult holds the results of a topic, which is identified by name or id, as in the
// request.
type ProduceTopicResult struct {
	Name       string
	ID         uuid.UUID
	Partitions []ProducePartitionResult
}

// ProducePartitionResult is the result for one partition. Set the offsets and the time to -1 where there is none.
type ProducePartitionResult struct {
	Index         int32
	ErrorCode     int16
	BaseOffset    int64
	LogAppendTime int64 // ms; -1 with create time
	LogStart      int64 // v5+
	RecordErrors  []RecordError
	ErrorMessage  string      // v8+; "" is sent as null
	Leader        *LeaderHint // v10+; nil: no leader hint
}

// RecordError identifies a rejected record by its index in the batch (v8+, KIP-467).
type RecordError struct {
	Index   int32
	Message string // "" is sent as null
}

// LeaderHint is the current leader of a partition, which a response gives as a hint (KIP-951).
type LeaderHint struct{ ID, Epoch int32 }

// Endpoint is where a broker listens, for clients that learn a leader from a hint (KIP-951).
type Endpoint struct {
	NodeID  int32
	Host    string
	Port    int32
	Rack    string
	HasRack bool
}
