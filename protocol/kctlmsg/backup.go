package kctlmsg

// The requests for backups and restores. Those that change something go to the controller; other
// brokers respond with NOT_CONTROLLER. None takes longer than WorkerTimeout: long work is polled or
// done in steps. Times are Unix milliseconds.
var (
	ListBackups   = Method[ListBackupsRequest, BackupList]{10073}
	CreateBackup  = Method[CreateBackupRequest, CreatedBackup]{10074}
	VerifyBackup  = Method[VerifyBackupRequest, VerifyBackupResponse]{10075}
	DeleteBackup  = Method[DeleteBackupRequest, DeletedBackup]{10076}
	StartRestore  = Method[RestoreRequest, RestorePlan]{10077}
	CancelRestore = Method[CancelRestoreRequest, CancelledRestore]{10078}
)

// Backup describes a backup: the state of the cluster at one time. JSON keys call it a point.
type Backup struct {
	Name       string `json:"name"`
	TimeMs     int64  `json:"time_ms"`
	ExpiresMs  int64  `json:"expires_ms"` // 0: it is kept until somebody deletes it
	ClusterID  string `json:"cluster_id"`
	Generation int64  `json:"generation"`
	Topics     int    `json:"topics"` // without the internal ones
	Partitions int    `json:"partitions"`
	Bytes      int64  `json:"bytes"` // of the records that it can restore
	// Partial indicates that the backup is not a consistent snapshot. Lagging names the partitions
	// whose records are incomplete in it.
	Partial bool   `json:"partial,omitempty"`
	Lagging []Note `json:"lagging,omitempty"`
	// Abandoned indicates that the backup is not in the lineage that the store's owner continues.
	// Only ListBackups sets it.
	Abandoned bool `json:"abandoned,omitempty"`
	// Error is the reason why the backup cannot be read. Only Name is known then.
	Error string `json:"error,omitempty"`
}

// ListBackupsRequest asks for the backups in the store. The zero request asks for all of them in
// one response, which times out for a large store.
type ListBackupsRequest struct {
	// Paged asks for one page. The client repeats the request with the response's Next until that
	// is empty.
	Paged bool   `json:"paged,omitempty"`
	Next  string `json:"next,omitempty"`
	// Newest asks only for a page of the newest backups. The response's Next is empty if there are
	// no others.
	Newest bool `json:"newest,omitempty"`
}

// BackupList lists the backups in an object store, oldest first.
type BackupList struct {
	Failure
	Store   string   `json:"store"`
	Backups []Backup `json:"points"`
	Next    string   `json:"next,omitempty"`
}

// BackupStatus is what the controller knows about backups, without asking the store.
type BackupStatus struct {
	Enabled    bool  `json:"enabled"` // some topic is backed up, or will be by default
	IntervalMs int64 `json:"interval_ms"`
	// LastGoodMs is the time of the newest complete backup with no missing objects. 0: there is
	// none; -1: unknown, because this controller has not checked the store yet.
	LastGoodMs int64  `json:"last_good_ms"`
	LastGood   string `json:"last_good,omitempty"` // its name
	// Failed explains why the last attempt produced no complete backup. A success clears it.
	Failed []Note `json:"failed,omitempty"`
	// CheckedMs is when the controller last looked for lost objects, and SampledMs when it last read
	// a sample of the newest backup. 0: it has not.
	CheckedMs int64 `json:"checked_ms,omitempty"`
	SampledMs int64 `json:"sampled_ms,omitempty"`
	// CheckError is the reason why the last search for lost objects failed. A success clears it.
	CheckError string `json:"check_error,omitempty"`
	// StoreEmptied indicates that the store has neither an owner object nor the cluster's current
	// objects.
	StoreEmptied bool `json:"emptied,omitempty"`
	// Lost has the first losses that could not be repaired. LostPartitions counts the partitions
	// whose current archive has such a loss, and CorruptBackups the backups that are known to have
	// one.
	Lost           []ArchiveLoss `json:"lost,omitempty"`
	LostPartitions int           `json:"lost_partitions,omitempty"`
	CorruptBackups int           `json:"damaged_backups,omitempty"`
	// GCError is the reason why the last garbage collection of the store failed. A success clears
	// it.
	GCError string `json:"sweep_error,omitempty"`
	// HashesUnencrypted indicates that new backups hold password hashes and are not encrypted.
	HashesUnencrypted bool              `json:"unsealed,omitempty"`
	Encryption        *EncryptionStatus `json:"encryption,omitempty"`
}

// EncryptionStatus reports how the objects in the store are encrypted.
type EncryptionStatus struct {
	// CountedMs is when the last complete count began; 0: there is none. Error explains why a later
	// count has failed, or why objects are Unknown.
	CountedMs int64  `json:"counted_ms"`
	Error     string `json:"error,omitempty"`

	Keys        map[string]ObjectCount `json:"keys"` // by the key's id
	Unencrypted ObjectCount            `json:"clear"`
	Unknown     ObjectCount            `json:"unknown"` // encrypted with a key whose id was not read

	// Exposed counts the backups that hold password hashes in the clear, although the controller has
	// a key. FirstExposed names the oldest ones.
	Exposed      int      `json:"exposed,omitempty"`
	FirstExposed []string `json:"first_exposed,omitempty"`
}

// ObjectCount sums up some objects. Backups counts those that hold the metadata of a backup.
type ObjectCount struct {
	Objects int   `json:"objects"`
	Bytes   int64 `json:"bytes"`
	Backups int   `json:"backups"`
}

// ArchiveLoss identifies the offsets of one partition whose objects are missing or corrupt. Without
// a Topic, the object of the backup itself is corrupt.
type ArchiveLoss struct {
	Note
	Partition int32 `json:"partition"`
	End       int64 `json:"end"` // the offset after the last one that is lost
	// RepairFailed indicates that the attempt to repair the loss has failed, so a disk may still
	// have the records.
	RepairFailed bool `json:"retried,omitempty"`
	// KeyMissing indicates that some of the objects are encrypted with a key that the controller
	// does not have.
	KeyMissing bool `json:"keyless,omitempty"`
	// Backup names the backup that needs the objects. It is empty if the cluster's own archive
	// needs them.
	Backup string `json:"point,omitempty"`
}

// CreateBackupRequest asks for a backup now. The client repeats it with the same Ticket until the
// response has a Backup or a Failure. A controller that does not know the ticket begins a backup.
type CreateBackupRequest struct {
	Ticket string `json:"ticket"`
	Keep   bool   `json:"keep,omitempty"` // the backup does not expire
}

// CreatedBackup is the state of a backup that a CreateBackupRequest asked for.
type CreatedBackup struct {
	Failure
	Backup    *Backup `json:"point,omitempty"` // once it is in the store; it may be partial
	LeftBytes int64   `json:"left_bytes"`      // still to upload; -1: unknown
	Waiting   string  `json:"waiting,omitempty"`
	Notes     []Note  `json:"notes,omitempty"`
}

// VerifyBackupRequest checks a backup for a few seconds. The client repeats it, with the response's
// Backup and Next, until Next is empty. No broker keeps state between two steps.
type VerifyBackupRequest struct {
	Backup string `json:"point,omitempty"` // "": the newest complete one
	Deep   bool   `json:"deep,omitempty"`  // read every batch
	Next   string `json:"next,omitempty"`
	// After names a backup that was just checked with Deep, and CorruptObjects is the result of
	// that check. The batches of that backup's other objects are not read again.
	After          string   `json:"after,omitempty"`
	CorruptObjects []string `json:"damaged,omitempty"`
}

// MaxCorruptObjects bounds the length of the CorruptObjects lists. A list of that length may be
// incomplete.
const MaxCorruptObjects = 1000

// VerifyBackupResponse is the result of one verification step. The counts and Problems cover only
// that step.
type VerifyBackupResponse struct {
	Failure
	Backup   Backup `json:"point"`
	Objects  int64  `json:"objects"`
	Bytes    int64  `json:"bytes"` // over all steps, they add up to Backup.Bytes
	Problems []Note `json:"problems,omitempty"`
	Next     string `json:"next,omitempty"`
	// CorruptObjects has the keys of the objects that Problems describes.
	CorruptObjects []string `json:"damaged,omitempty"`
}

// DeleteBackupRequest removes a backup. The next garbage collection of the object store removes the
// objects that no other backup needs.
type DeleteBackupRequest struct {
	Backup string `json:"point"`
	DryRun bool   `json:"dry_run,omitempty"`
}

// DeletedBackup names the backup that was deleted, or would be.
type DeletedBackup struct {
	Failure
	Backup Backup `json:"point"`
}

// RestoreRequest starts the restore of a topic, or of the whole cluster if Topic is empty.
type RestoreRequest struct {
	// ID is chosen by the client. A request with the ID of the last restore starts nothing, so it
	// can be repeated after a lost response. A request with the same parameters as a running or
	// failed restore resumes that restore, and the response carries that restore's ID.
	ID    string `json:"id"`
	Topic string `json:"topic,omitempty"`
	As    string `json:"as,omitempty"` // "": under its own name
	// Backup names the backup to restore. If it is empty, the newest backup up to AtMs is used, or
	// the newest of all.
	Backup   string `json:"point,omitempty"`
	AtMs     int64  `json:"at_ms,omitempty"`
	Exact    bool   `json:"exact,omitempty"`   // stop each partition at its first batch after AtMs
	Partial  bool   `json:"partial,omitempty"` // partial backups may be used, and lost objects skipped
	TakeOver bool   `json:"take_over,omitempty"`
	From     string `json:"from,omitempty"` // the URL of another prefix, which is only read
	DryRun   bool   `json:"dry_run,omitempty"`
	// OwnerIsGone makes a takeover skip the check that the store's owner is no longer running.
	OwnerIsGone bool `json:"owner_is_gone,omitempty"`
	// Deleted is the id of a deleted topic to restore instead of a backup. Only UndeleteTopic sets
	// it.
	Deleted string `json:"-"`
}

// RestorePlan describes what a restore brings back. It is the response that is sent once the
// restore has begun.
type RestorePlan struct {
	Failure
	ID      string          `json:"id"`
	Store   string          `json:"store"`
	Backup  Backup          `json:"point"`
	Topics  []RestoredTopic `json:"topics"`
	Users   int             `json:"users"`
	ACLs    int             `json:"acls"`
	Quotas  int             `json:"quotas"`
	Tokens  int             `json:"tokens"`
	Resumed bool            `json:"resumed,omitempty"` // an earlier request began it
	// Waiting describes what the controller is still working on. The response then has the failure
	// REQUEST_TIMED_OUT, and the client repeats the request.
	Waiting string `json:"waiting,omitempty"`
	// Notes describe what differs from the backup, such as a longer retention.ms, and what is left
	// out.
	Notes []Note `json:"notes,omitempty"`
	// NewReaders are the principals that may read a topic under the name As, but not under its own.
	// It is nil without As.
	NewReaders []string `json:"new_readers,omitzero"`
	// Groups are those whose offsets an undelete restores.
	Groups []string `json:"groups,omitempty"`
}

// InProgress reports whether the controller is still working on the request.
func (p RestorePlan) InProgress() bool { return p.Waiting != "" }

// RestoredTopic is a topic of a RestorePlan.
type RestoredTopic struct {
	Name       string `json:"name"` // in this cluster
	Partitions int    `json:"partitions"`
	Replicas   int    `json:"replication_factor"`
	Bytes      int64  `json:"bytes"`
	CopyBytes  int64  `json:"copy_bytes"` // less than Bytes if it stays in the store
	// TieredBytes is the part of CopyBytes that a replica never has on its disk at the same time,
	// because the topic is tiered again as it arrives.
	TieredBytes int64 `json:"tiered_bytes,omitempty"`
}

// The states of a restore. Only RestoreDone means that clients can use all of it.
const (
	RestoreRunning   = "RUNNING" // also while it retries after an error
	RestoreDone      = "DONE"
	RestoreCancelled = "CANCELLED"
	RestoreFailed    = "FAILED" // its topics reject writes until it is resumed or cancelled
)

// RestoreStatus is the status of the last restore. A cluster runs one at a time.
type RestoreStatus struct {
	ID         string `json:"id"`
	Topic      string `json:"topic,omitempty"` // its name in this cluster; "": the whole cluster
	Backup     string `json:"point"`
	State      string `json:"state"`
	Step       string `json:"step,omitempty"` // a phrase, such as "copying records"
	StartedMs  int64  `json:"started_ms"`
	EndedMs    int64  `json:"ended_ms,omitempty"`
	Bytes      int64  `json:"bytes"`      // to copy in all
	LeftBytes  int64  `json:"left_bytes"` // -1: unknown
	Partitions int    `json:"partitions"`
	Ingesting  int    `json:"copying"` // partitions that are not complete yet
	// Errors explain what delays the restore, or why it has failed. Notes describe what the restore
	// had to leave out.
	Errors []Note `json:"errors,omitempty"`
	Notes  []Note `json:"notes,omitempty"`
	// Lost has the offsets that the restore has skipped because it could not read their objects.
	Lost []LostOffsets `json:"lost,omitempty"`
}

// LostOffsets is a range of offsets whose records are missing from a restore.
type LostOffsets struct {
	Topic       string `json:"topic"`
	Partition   int32  `json:"partition"`
	FirstOffset int64  `json:"first_offset"`
	LastOffset  int64  `json:"last_offset"`
	Cause       string `json:"cause"`
}

// Unfinished reports whether a restore runs or has failed. r may be nil.
func (r *RestoreStatus) Unfinished() bool {
	return r != nil && (r.State == RestoreRunning || r.State == RestoreFailed)
}

// CancelRestoreRequest ends a running restore, and deletes the topics that it has created.
type CancelRestoreRequest struct {
	ID     string `json:"id,omitempty"` // "": the one under way
	DryRun bool   `json:"dry_run,omitempty"`
}

// CancelledRestore names the topics that were deleted, or would be.
type CancelledRestore struct {
	Failure
	Topics []string `json:"topics"`
}
