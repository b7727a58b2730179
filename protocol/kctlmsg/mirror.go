package kctlmsg

import "slices"

// The requests for mirrors. Any broker serves them.
var (
	// DescribeMirrors gives the whole status, gathered from the leaders and the controller.
	DescribeMirrors = Method[DescribeMirrorsRequest, DescribeMirrorsResponse]{DescribeMirrorsKey}
	CreateMirror    = Method[CreateMirrorRequest, MirrorPlan]{CreateMirrorKey}
	ChangeMirror    = Method[ChangeMirrorRequest, ChangeMirrorResponse]{ChangeMirrorKey}
)

// The API keys of the requests for mirrors.
const (
	DescribeMirrorsKey = 10060
	CreateMirrorKey    = 10061
	ChangeMirrorKey    = 10062
)

// The states of mirrors, topics and partitions, as KIP-1279 names them. STOPPING lasts until the
// partitions take writes. RETURNING and RETURNED are Karst's, for `kctl mirror back`.
const (
	MirrorStateMirroring   = "MIRRORING"
	MirrorStatePaused      = "PAUSED"
	MirrorStateStopping    = "STOPPING"
	MirrorStateStopped     = "STOPPED"
	MirrorStateFailed      = "FAILED"
	MirrorStateFailingBack = "RETURNING"
	MirrorStateFailedBack  = "RETURNED"
)

// DescribeMirrorsRequest asks for one mirror, or for all if Name is empty.
type DescribeMirrorsRequest struct {
	Name       string `json:"name,omitempty"`
	Partitions bool   `json:"partitions,omitempty"` // list every partition, not only those with an error
	// WithinMs, unless it is 0, asks for source information that is at most this many milliseconds
	// old. The brokers poll the source again if necessary, and set Mirror.Stale until it has
	// responded.
	WithinMs int64 `json:"within_ms,omitempty"`
}

// DescribeMirrorsResponse is the status of mirrors.
type DescribeMirrorsResponse struct {
	Failure
	Mirrors []Mirror `json:"mirrors"`
	// Unreachable lists the brokers that did not report. The lag of their partitions is unknown.
	Unreachable []int32 `json:"unreached,omitempty"`
}

// Mirror is the status of one mirror.
type Mirror struct {
	Name     string            `json:"name"`
	State    string            `json:"state"`
	SourceID string            `json:"source_cluster_id"`
	Restored bool              `json:"restored,omitempty"` // this cluster was restored from a backup
	Settings map[string]string `json:"settings"`           // secrets are hidden
	MirrorLag
	// SourceError is the reason why the controller's last poll of the source failed. PolledMs is
	// the age of the last poll that succeeded; -1: none has.
	SourceError string        `json:"source_error,omitempty"`
	PolledMs    int64         `json:"polled_ms"`
	Stale       bool          `json:"stale,omitempty"` // see DescribeMirrorsRequest.WithinMs
	Topics      []MirrorTopic `json:"topics"`
	MirrorMetadata
	// Waiting is what a cutover waits for, or what was still active when the cutover was abandoned.
	Waiting []MirrorNote `json:"waiting,omitempty"`
	// LateTopics are the selected topics that were created at the source after the cut-over.
	LateTopics []string `json:"late_topics,omitempty"`
	// Address is this cluster's bootstrap list, on the listener of the request.
	Address string `json:"address"`
	// BroadACLs are mirrored ACLs that apply to more than the mirror's topics and groups.
	BroadACLs []MirrorACL `json:"wide_acls,omitempty"`
}

// MirrorACL is an ACL that a mirror has copied. Its values are spelled as in package acl.
type MirrorACL struct {
	Permission string `json:"permission"`
	Principal  string `json:"principal"`
	Host       string `json:"host"`
	Operation  string `json:"operation"`
	Type       string `json:"resource_type"`
	Name       string `json:"resource_name"`
	Prefixed   bool   `json:"prefixed"`
	Text       string `json:"text"` // the whole ACL
}

// MirrorMetadata reports what a mirror copies besides records (such as offsets, ACLs and quotas), and
// what it cannot copy.
type MirrorMetadata struct {
	Groups             int          `json:"groups"`
	ACLs               int          `json:"acls"`
	Quotas             int          `json:"quotas"`
	UsersToCreate      []string     `json:"users_to_create,omitempty"`
	Skipped            []MirrorNote `json:"skipped,omitempty"`        // topics, settings, groups, ACLs, quotas
	MissingPermissions []MirrorNote `json:"missing_rights,omitempty"` // at the source
	// AccessEffects is set only in the plan of a new mirror. It names the ACLs and quotas that the
	// mirror removes here, and those that touch the cluster, a wildcard or something local.
	AccessEffects []MirrorNote `json:"access_effects,omitempty"`
}

// MirrorNote is a message for the user, as a whole sentence, with the topic or group that it names,
// if any.
type MirrorNote struct {
	Topic string `json:"topic,omitempty"`
	Group string `json:"group,omitempty"`
	Text  string `json:"text"`
	// Kind marks the notes in MirrorMetadata that need attention. Notes of an unknown kind are
	// shown like the others.
	Kind string `json:"kind,omitempty"`
}

// The values of MirrorNote.Kind.
const (
	MirrorNoteTopicNotMirrored   = "uncopied"      // a selected topic is not being mirrored
	MirrorNoteSchemasDiffer      = "other-schemas" // the source's schemas are left out, and Topic has different ones here
	MirrorNoteTokenURLNotAllowed = "token-url"     // the mirror's token endpoint is not among the allowed URLs
	MirrorNoteDeniedGroups       = "denied-groups" // in MissingPermissions: offsets are not mirrored, which blocks a cutover
	MirrorNoteFreezeFailed       = "unfreezable"   // in Waiting: the cutover was abandoned, and Text explains what to do
	MirrorNoteShareRedelivery    = "jobs"          // a share group would run finished jobs again
	MirrorNoteWarning            = "warning"       // anything else that can do harm
)

// MirrorLag is the progress of a partition, or the sum of several. -1 is "unknown".
type MirrorLag struct {
	LagRecords int64 `json:"lag_records"`
	LagMs      int64 `json:"lag_ms"`
	// Records counts the offsets that the mirror topic holds, so Records+LagRecords is the total to
	// mirror.
	Records          int64   `json:"records"`
	RecordsPerSecond float64 `json:"records_per_second"`
	BytesPerSecond   float64 `json:"bytes_per_second"`
	LeftMs           int64   `json:"left_ms"` // until the lag is gone; -1 also if it does not shrink
	// Last is the last known lag, and is set while the source cluster does not respond. LagRecords
	// is then only a lower bound, so a lag of 0 is reported as -1 (unknown).
	Last *LastKnownMirrorLag `json:"last,omitempty"`
	// UncheckedPartitions counts the partitions that may have keys which the source has deleted.
	// They have not caught up, whatever their lag, until their keys have been compared with the
	// source's.
	UncheckedPartitions int `json:"unchecked_partitions,omitempty"`
	// The following fields are set only for a whole mirror, which has then not caught up.
	// OutdatedTopics counts the selected topics with LateRecords. OffsetsDue indicates that a new,
	// resumed or recovered mirror topic may still be missing the committed offsets of its groups.
	OutdatedTopics int  `json:"outdated_topics,omitempty"`
	OffsetsDue     bool `json:"offsets_due,omitempty"`
}

// LastKnownMirrorLag is the lag when the source last responded, which was AgeMs ago; -1: at an
// unknown time.
type LastKnownMirrorLag struct {
	Records int64 `json:"records"`
	AgeMs   int64 `json:"age_ms"`
}

// MirrorTopic is the status of one topic.
type MirrorTopic struct {
	Name           string `json:"name"`
	ID             string `json:"id"`
	SourceID       string `json:"source_id,omitempty"`
	State          string `json:"state"`
	Deleted        bool   `json:"deleted,omitempty"` // the topic was deleted in this cluster
	PartitionCount int    `json:"partition_count"`
	MirrorLag
	Partitions []MirrorPartition       `json:"partitions,omitempty"`
	Pending    []MirrorPendingDeletion `json:"pending,omitempty"`
	// Unselected indicates that the topic is paused because the mirror's changed patterns no longer
	// select it.
	Unselected bool `json:"unselected,omitempty"`
	// Frozen indicates that writes to the source topic have been blocked. MaxBytesBeforeFreeze is
	// the max.message.bytes that the topic had before, to be restored later; "" if it had none.
	Frozen               bool   `json:"frozen,omitempty"`
	MaxBytesBeforeFreeze string `json:"thaw_to,omitempty"`
	// FreezeUnknown indicates that the source did not report whether the freeze still applies, so
	// Frozen is the state at the cutover. The source is asked only for a request with Partitions.
	FreezeUnknown bool `json:"freeze_unknown,omitempty"`
	// EndedAtMs is when mirroring of the topic ended, in Unix milliseconds. Ends are the offsets up
	// to which both sides were equal then, by partition. A failover has none.
	EndedAtMs int64   `json:"ended_at_ms,omitempty"`
	Ends      []int64 `json:"ends,omitempty"`
	// AdoptedAtMs is when the mirror turned an existing local topic into a mirror topic; 0 if it
	// did not.
	AdoptedAtMs int64 `json:"adopted_at_ms,omitempty"`
	// LateRecords counts the offsets that the source has gained since mirroring ended.
	LateRecords int64 `json:"late_records,omitempty"`
}

// MirrorPartition is the status of one partition. -1 is "unknown".
type MirrorPartition struct {
	Partition     int32  `json:"partition"`
	State         string `json:"state"`
	Leader        int32  `json:"leader"`
	Start         int64  `json:"start"`
	HighWatermark int64  `json:"high_watermark"`
	SourceEnd     int64  `json:"source_end"`
	MirrorLag
	// Missed counts the offsets that the source deleted before this leader had copied them.
	Missed   int64  `json:"missed,omitempty"`
	OpenTxns int    `json:"open_transactions,omitempty"`
	Error    string `json:"error,omitempty"` // why it has failed, or why its last fetch did
}

// MirrorPendingDeletion is a change at the source that would delete data, and that the mirror applies only
// after karst.mirror.delete.delay.ms. It is a changed setting or, if Setting is empty, a
// partition's new log start offset.
type MirrorPendingDeletion struct {
	Setting   string `json:"setting,omitempty"`
	Value     string `json:"value,omitempty"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"start,omitempty"`
	DueAtMs   int64  `json:"due_at_ms"` // Unix milliseconds
	// Unexpired counts the offsets that the source has deleted and the topic's retention would
	// keep.
	Unexpired int64 `json:"unexpired,omitempty"`
}

// CreateMirrorRequest creates a mirror and its topics. Secrets are in plain text here.
type CreateMirrorRequest struct {
	Name     string            `json:"name"`
	Settings map[string]string `json:"settings"`
	DryRun   bool              `json:"dry_run,omitempty"`
}

// MirrorPlan describes what a new mirror copies. A rejected request also returns as much of the
// plan as is known.
type MirrorPlan struct {
	Failure
	SourceID string            `json:"source_cluster_id"`
	Topics   []MirrorPlanTopic `json:"topics"`
	MirrorMetadata
	Missing []UnmirroredItem `json:"missing,omitempty"`
}

// MirrorPlanTopic is a topic that the filters select. -1 is "unknown".
type MirrorPlanTopic struct {
	Name         string `json:"name"`
	Partitions   int    `json:"partitions"`
	Records      int64  `json:"records"` // counts offsets, including gaps
	Bytes        int64  `json:"bytes"`
	Adopted      bool   `json:"adopted,omitempty"` // it exists here with the same id, and becomes read-only
	RejectReason string `json:"refused,omitempty"` // why it cannot be mirrored
}

// MirrorAction is the operation that ChangeMirror performs. Each one is safe to repeat.
type MirrorAction string

// The values of MirrorAction.
const (
	MirrorActionAlter  MirrorAction = "alter"
	MirrorActionPause  MirrorAction = "pause"
	MirrorActionResume MirrorAction = "resume" // also mirrors again the stopped topics that were deleted here
	// MirrorActionCutover returns immediately. The topics are STOPPING until they are STOPPED, or
	// MIRRORING again after the timeout or MirrorActionCancel.
	MirrorActionCutover  MirrorAction = "cutover"
	MirrorActionCancel   MirrorAction = "cancel"
	MirrorActionFailover MirrorAction = "failover"
	MirrorActionRecover  MirrorAction = "recover"
	MirrorActionDelete   MirrorAction = "delete"
)

// ChangeMirrorRequest changes a mirror.
type ChangeMirrorRequest struct {
	Name   string       `json:"name"`
	Action MirrorAction `json:"action"`
	// Topics are patterns, as in topics.include. None: the whole mirror.
	Topics []string `json:"topics,omitempty"`
	DryRun bool     `json:"dry_run,omitempty"`

	Settings  map[string]string     `json:"settings,omitempty"`   // of MirrorActionAlter; "" removes one
	Freeze    bool                  `json:"freeze,omitempty"`     // of MirrorActionCutover
	TimeoutMs int64                 `json:"timeout_ms,omitempty"` // of MirrorActionCutover; 0: five minutes
	Deletions PendingDeletionPolicy `json:"deletions,omitempty"`  // of MirrorActionCutover
	// RepeatJobs lets a cutover proceed although share groups will process finished records again.
	// PendingDeletionApply implies it.
	RepeatJobs bool `json:"repeat_jobs,omitempty"`
}

// PendingDeletionPolicy specifies what a cutover does with the source's deletions that are still
// pending here.
type PendingDeletionPolicy string

// The values of PendingDeletionPolicy.
const (
	PendingDeletionApplyUnlessEmptying PendingDeletionPolicy = ""     // fail if they would empty a partition
	PendingDeletionAsk                 PendingDeletionPolicy = "ask"  // fail if there are any; the response lists them
	PendingDeletionApply               PendingDeletionPolicy = "all"  // apply them
	PendingDeletionDiscard             PendingDeletionPolicy = "keep" // drop them, and keep the records
)

// ChangeMirrorResponse describes what a change did, or would do.
type ChangeMirrorResponse struct {
	Failure
	Topics []string `json:"topics"` // the topics that the change affects
	// Losses has an entry for each partition that a failover or a recovery affects.
	Losses []MirrorLoss `json:"losses,omitempty"`
	Notes  []MirrorNote `json:"notes,omitempty"`
	// Deletions are what a cutover deletes here beyond the retention, or would have deleted if it
	// had not been rejected. KeepsRecords confirms PendingDeletionDiscard: the deletions are
	// dropped.
	Deletions    []MirrorDeletion `json:"deletions,omitempty"`
	KeepsRecords bool             `json:"keeps,omitempty"`
	// Missing is what clients would miss after a cut-over at the time of the request.
	Missing []UnmirroredItem `json:"missing,omitempty"`
}

// MirrorDeletion is a deletion that a cut-over takes over from the source. It is a changed setting
// or, if Setting is empty, the offsets from From up to To of a partition.
type MirrorDeletion struct {
	Topic     string `json:"topic"`
	Setting   string `json:"setting,omitempty"`
	Value     string `json:"value,omitempty"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"`
	To        int64  `json:"to"`
	Empties   bool   `json:"empties,omitempty"` // the partition has no records afterwards
}

// MirrorLoss describes the records that one partition loses in a failover or a recovery.
type MirrorLoss struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// LagRecords is the last known lag at a failover; -1: unknown. Aborted are the open
	// transactions that the failover aborts.
	LagRecords int64     `json:"lag_records"`
	Aborted    []OpenTxn `json:"aborted,omitempty"`
	// A recovery removes the local offsets from From up to To. If FromScratch is set, it mirrors
	// the whole partition again.
	From        int64  `json:"from"`
	To          int64  `json:"to"`
	FromScratch bool   `json:"anew,omitempty"`
	Reason      string `json:"reason,omitempty"`
	Cause       Cause  `json:"cause,omitempty"`
}

// IsMirroring reports whether the mirror is currently reading from its source cluster.
func (m Mirror) IsMirroring() bool {
	return m.State == MirrorStateMirroring || m.State == MirrorStateFailed || slices.ContainsFunc(m.Topics, func(t MirrorTopic) bool {
		return m.State != MirrorStatePaused && t.State != MirrorStatePaused && !t.MirroringEnded()
	})
}

// IsStopping reports whether a cut-over or a failover of some topics is under way.
func (m Mirror) IsStopping() bool {
	return m.State == MirrorStateStopping || slices.ContainsFunc(m.Topics, func(t MirrorTopic) bool { return t.State == MirrorStateStopping })
}

// MirroringEnded reports whether mirroring of the topic has ended.
func (t MirrorTopic) MirroringEnded() bool {
	return t.EndedAtMs != 0 || t.State == MirrorStateStopped || t.State == MirrorStateFailingBack || t.State == MirrorStateFailedBack
}

// FailedOver reports whether a failover has ended the mirroring of the topic.
func (t MirrorTopic) FailedOver() bool { return t.EndedAtMs != 0 && len(t.Ends) == 0 }

// MissedOffsets counts the offsets that the source deleted before they were copied.
func (t MirrorTopic) MissedOffsets() (n int64) {
	for _, p := range t.Partitions {
		n += p.Missed
	}
	return n
}

// SkippedNotesOfKind returns the notes in Skipped that have a kind.
func (x MirrorMetadata) SkippedNotesOfKind(kind string) []MirrorNote {
	return slices.DeleteFunc(slices.Clone(x.Skipped), func(n MirrorNote) bool { return n.Kind != kind })
}

// UnmirroredTopicNotes returns a note for each topic that a running mirror selects but does not
// mirror.
func (m Mirror) UnmirroredTopicNotes() []MirrorNote {
	if !m.IsMirroring() {
		return nil
	}
	return m.SkippedNotesOfKind(MirrorNoteTopicNotMirrored)
}
