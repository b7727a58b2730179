package kctlmsg

// OpenTxn is a transaction that a partition's leader holds open.
type OpenTxn struct {
	Topic      string `json:"topic"`
	Partition  int32  `json:"partition"`
	ProducerID int64  `json:"producer_id"`
	Epoch      int16  `json:"producer_epoch"`
	Start      int64  `json:"start_offset"`
	// Coordinator is the transaction coordinator's state for the producer, or nil if the
	// coordinator does not know the producer.
	Coordinator *CoordinatorTxnState `json:"coordinator,omitempty"`
}

// CoordinatorTxnState is the coordinator's state of a producer's transactional id. It leaves out the id
// itself, which has ACLs of its own.
type CoordinatorTxnState struct {
	State    string `json:"state"` // Kafka's name
	Epoch    int16  `json:"producer_epoch"`
	Includes bool   `json:"includes_partition"` // in its present transaction
	// Version is 2 if the epoch rises with each transaction (KIP-890), 0 if it does not, and -1 if
	// that is not known.
	Version int8 `json:"transaction_version"`
}
