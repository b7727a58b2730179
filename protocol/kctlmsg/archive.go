package kctlmsg

// The requests about the object store. Each broker reports only its own state, so a client asks all
// of them.
var (
	DescribeArchive = Method[DescribeArchiveRequest, ArchiveStatus]{DescribeArchiveKey}
	// CheckObjectStore tries each operation on the store.
	CheckObjectStore = Method[EmptyRequest, ObjectStoreCheck]{10071}
	// ClaimStore makes the cluster the owner of its object store. It is sent to the controller.
	ClaimStore = Method[ClaimStoreRequest, ClaimStoreResponse]{10072}
)

// DescribeArchiveKey is the API key of DescribeArchive.
const DescribeArchiveKey = 10070

// DescribeArchiveRequest asks a broker for the status of tiering and backups. The broker responds
// without contacting the object store.
type DescribeArchiveRequest struct {
	// Topic limits the response to one topic, and adds its partitions.
	Topic string `json:"topic,omitempty"`
}

// ArchiveStatus is one broker's part of the status of tiering, backups and restores.
type ArchiveStatus struct {
	Failure
	Broker int32  `json:"broker"`
	Store  string `json:"store"` // its URL; "": this broker has none
	// HaltReason explains why the broker neither uploads nor deletes local segments: no cluster
	// owns the store yet, or another cluster owns it.
	HaltReason string `json:"halted,omitempty"`
	HaltCause  Cause  `json:"halted_by,omitempty"`
	// Starting indicates that the halt is not a failure but a normal step of startup: claiming the
	// store, or the first check of its owner.
	Starting bool `json:"starting,omitempty"`
	// BackupDefault is this broker's value of karst.backup, which may differ between the brokers'
	// configuration files.
	BackupDefault bool `json:"backup_default,omitempty"`
	// Encrypts indicates whether this broker encrypts new objects. It is nil without a store.
	Encrypts *bool `json:"encrypts,omitempty"`
	// Keys has the ids of the broker's encryption keys. New objects are encrypted with the first.
	Keys []string `json:"keys,omitempty"`
	// Topics has all topics that are tiered or backed up, by name.
	Topics []ArchivedTopic `json:"topics,omitempty"`
	// Only the controller reports Backups and Restore.
	Backups *BackupStatus  `json:"backups,omitempty"`
	Restore *RestoreStatus `json:"restore,omitempty"`
}

// ArchivedTopic is the status of a topic that is tiered, backed up or both.
type ArchivedTopic struct {
	Name           string `json:"name"`
	Tiered         bool   `json:"tiered"`
	Backup         bool   `json:"backup"`
	PartitionCount int    `json:"partition_count"`
	// ArchivedBytes covers all partitions of the topic, since every broker's metadata records what
	// each partition has archived.
	ArchivedBytes int64 `json:"archived_bytes"`
	// EraseMs is how long new backups may still contain records that compaction has removed. It is
	// 0 unless the topic is compacted.
	EraseMs int64 `json:"erase_ms,omitempty"`
	// LedPartitions counts the partitions that the responding broker leads. UploadStatus covers
	// only those.
	LedPartitions int `json:"led"`
	UploadStatus
	Partitions []ArchivedPartition `json:"partitions,omitempty"`
}

// UploadStatus is the state of uploads to the object store, as a leader knows it for one partition or
// summed over several. -1 means unknown.
type UploadStatus struct {
	LocalBytes int64 `json:"local_bytes"` // of the leader's log
	LagBytes   int64 `json:"lag_bytes"`   // committed, and not archived yet
	// LagMs is how long an upload has been due without being committed. Records are not due while
	// they wait for enough data to fill an object, or for the next backup.
	LagMs int64 `json:"lag_ms"`
	// Error is the reason why the last upload failed, or why the leader serves no clients until it
	// has read from the store. A success clears it.
	Error string `json:"error,omitempty"`
}

// ArchivedPartition is the archive status of a partition that the responding broker leads.
type ArchivedPartition struct {
	Partition     int32 `json:"partition"`
	LocalStart    int64 `json:"local_start"`  // the first offset on the leader's disk
	ArchivedEnd   int64 `json:"archived_end"` // exclusive; -1: nothing is archived
	ArchivedBytes int64 `json:"archived_bytes"`
	UploadStatus
}

// ObjectStoreCheck reports which operations on the object store succeeded for one broker.
type ObjectStoreCheck struct {
	Failure
	Broker int32       `json:"broker"`
	Store  string      `json:"store"`
	Steps  []StoreStep `json:"steps"`
}

// StoreStep is one operation of an ObjectStoreCheck.
type StoreStep struct {
	Operation string `json:"operation"` // such as put, get, list, delete, owner
	Ms        int64  `json:"ms"`
	Error     string `json:"error,omitempty"`
	// Permission is the permission that the store denied, such as s3:PutObject.
	Permission string `json:"permission,omitempty"`
	Skipped    bool   `json:"skipped,omitempty"` // not tried, because an earlier step failed
}

// ClaimStoreRequest makes this cluster the owner of its store again.
type ClaimStoreRequest struct {
	DryRun bool `json:"dry_run,omitempty"`
	// OtherLosesStore takes the store back from a cluster that has taken it over.
	OtherLosesStore bool `json:"other_loses_store,omitempty"`
}

// ClaimStoreResponse reports the result of a ClaimStoreRequest, or what the result would be in a
// dry run.
type ClaimStoreResponse struct {
	Failure
	Store string `json:"store"`
	// AlreadyOwned indicates that the cluster already owned the store, so that nothing changed.
	AlreadyOwned bool   `json:"already,omitempty"`
	Generation   int64  `json:"generation"`
	Partitions   int    `json:"partitions"` // partitions whose newest catalog in the store is adopted
	Notes        []Note `json:"notes,omitempty"`
}

// Note is a message for the user, as a whole sentence. Topic is set if the text names a topic, so
// that ACLs can hide the note.
type Note struct {
	Topic string `json:"topic,omitempty"`
	Text  string `json:"text"`
}
