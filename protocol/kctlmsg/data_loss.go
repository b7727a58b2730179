package kctlmsg

// DismissLosses makes the responding broker stop reporting losses that an operator has
// acknowledged.
var DismissLosses = Method[DismissLossesRequest, LossList]{10013}

// DismissLossesRequest names losses by their ids. It may name none.
type DismissLossesRequest struct {
	IDs []string `json:"ids,omitempty"`
}

// LossList lists the losses that remain.
type LossList struct {
	Losses []LostRecords `json:"losses"`
	Failure
}

// LostRecords describes committed records that a partition does not serve any more, or may not.
type LostRecords struct {
	ID        string `json:"id"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"` // the first offset; -1: not known
	To        int64  `json:"to"`   // one past the last offset; -1: not known
	Certain   bool   `json:"certain"`
	Reason    string `json:"reason"` // a full clause
	AtMs      int64  `json:"at_ms"`  // when it was noticed, since 1970
	// Path is the stray log that has the records, and Bytes its size. Path is empty without one.
	Path        string           `json:"path,omitempty"`
	Bytes       int64            `json:"bytes,omitempty"`
	OtherCopies NonReplicaCopies `json:"copies,omitzero"`
}

// MirrorClientID is the client id with which a mirror connects to its source.
const MirrorClientID = "karst-mirror"

// NonReplicaCopies describes where a partition's records are stored besides its replicas.
type NonReplicaCopies struct {
	// The object store has the offsets from ArchivedFrom up to ArchivedTo.
	ArchivedFrom int64 `json:"archived_from,omitempty"`
	ArchivedTo   int64 `json:"archived_to,omitempty"`
	Backup       bool  `json:"backup,omitempty"` // the topic is backed up
	// Mirror is the mirror that copies the topic to this cluster, or did so if MirrorEnded is set.
	Mirror      string `json:"mirror,omitempty"`
	MirrorEnded bool   `json:"mirror_ended,omitempty"`
}
