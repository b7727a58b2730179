package kctlmsg

// The requests about deleted topics. The controller serves UndeleteTopic, and any broker serves the
// others.
var (
	ListDeletedTopics  = Method[ListDeletedTopicsRequest, DeletedTopics]{10087}
	UndeleteTopic      = Method[UndeleteRequest, UndeleteResponse]{10088}
	PurgeDeletedTopics = Method[PurgeRequest, PurgeResponse]{10089}
)

// ListDeletedTopicsRequest asks for the deleted topics that have one of some names or ids, or for
// all.
type ListDeletedTopicsRequest struct {
	Topics []string `json:"topics,omitempty"`
	// GraceOnly asks for no topics, so that the response does not wait for other brokers.
	GraceOnly bool `json:"grace_only,omitempty"`
}

// DeletedTopics lists deleted topics by name and time.
type DeletedTopics struct {
	Failure
	Topics  []DeletedTopic `json:"topics"`
	GraceMs int64          `json:"grace_ms"` // karst.delete.grace, or 0 unless all brokers retain logs
	// Unresponsive has the errors of the brokers that did not respond, and that may retain more
	// topics.
	Unresponsive []string `json:"silent,omitempty"`
}

// DeletedTopic is a topic whose logs the brokers retain.
type DeletedTopic struct {
	TopicRef
	Partitions int   `json:"partitions"`
	Replicas   int   `json:"replication_factor"`
	Bytes      int64 `json:"bytes"`
	DeletedMs  int64 `json:"deleted_ms"`
	ExpiresMs  int64 `json:"expires_ms"`
	// Incomplete counts the partitions of which no log is known to have all records.
	Incomplete int `json:"incomplete_partitions"`
}

// TopicRef identifies a deleted topic. Its name alone would not, because names are reused.
type TopicRef struct {
	Name string `json:"name"`
	ID   string `json:"id"`
}

// UndeleteRequest restores a deleted topic. Its fields are those of RestoreRequest.
type UndeleteRequest struct {
	ID      string   `json:"id"`
	Topic   TopicRef `json:"topic"`
	As      string   `json:"as,omitempty"`
	Partial bool     `json:"partial,omitempty"`
	DryRun  bool     `json:"dry_run,omitempty"`
	// Status only asks for the status of the restore with this ID.
	Status bool `json:"status,omitempty"`
}

// UndeleteResponse has the plan of an undelete, or its status. The status is nil if the controller's last
// restore is another one.
type UndeleteResponse struct {
	RestorePlan
	Status *RestoreStatus `json:"status,omitempty"`
}

// PurgeRequest erases deleted topics.
type PurgeRequest struct {
	Topics []TopicRef `json:"topics"`
	DryRun bool       `json:"dry_run,omitempty"`
}

// PurgeResponse is the response to PurgeDeletedTopics.
type PurgeResponse struct {
	Failure
	// Unresponsive has the errors of the brokers that have not erased the topics, and that may
	// still retain them.
	Unresponsive []string `json:"silent,omitempty"`
}
