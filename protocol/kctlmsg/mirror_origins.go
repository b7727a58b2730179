package kctlmsg

// MirrorOrigins asks a cluster what it has copied from another one. A mirror asks its source that
// about its own cluster.
var MirrorOrigins = Method[MirrorOriginsRequest, MirrorOriginsResponse]{MirrorOriginsKey}

// MirrorOriginsKey is the API key of MirrorOrigins.
const MirrorOriginsKey = 10064

// MirrorOriginsRequest names the cluster from which the topics were mirrored.
type MirrorOriginsRequest struct {
	ClusterID string `json:"cluster_id"`
	// RestoredTopics are the ids of its topics, if the cluster was restored from a backup.
	RestoredTopics []string `json:"restored_topics,omitempty"`
}

// MirrorOriginsResponse lists what a cluster's mirrors have copied from another cluster.
type MirrorOriginsResponse struct {
	Failure
	Topics []MirrorOriginTopic  `json:"topics"` // sorted by name
	Rules  []MirroredACLOrQuota `json:"rules"`
	// Version rises with each change of a running mirror of that cluster.
	Version uint64 `json:"version"`
	// Restored indicates that the topics were mirrored from the clusters that the caller replaces.
	// Filters has the filters of each ended mirror of those clusters.
	Restored bool                `json:"restored,omitempty"`
	Filters  []map[string]string `json:"filters,omitempty"`
}

// MirrorOriginTopic is a mirror topic, or a former one.
type MirrorOriginTopic struct {
	Name     string   `json:"name"`
	ID       string   `json:"id"`        // of the mirror topic
	SourceID string   `json:"source_id"` // of the topic that it was copied from
	Running  bool     `json:"running"`   // mirroring has not ended, so it is read-only
	Deleted  bool     `json:"deleted"`   // the mirror topic has been deleted
	Groups   []string `json:"groups"`    // the groups whose offsets are known to have been copied, sorted
	// Ends has, by partition, the offset up to which the topic was equal to its source when
	// mirroring ended, or -1.
	Ends []int64 `json:"ends,omitempty"`
	// Settings is nil unless mirroring has ended, and the topic's settings were recorded then.
	Settings *EndedSettings `json:"settings,omitempty"`
}

// EndedSettings are the settings that a topic had when its mirroring ended.
type EndedSettings struct {
	// Stored has the texts of config.StoredValue, without the inherited values.
	Stored map[string]string `json:"stored"`
	// FailedOver indicates that the topic may have been missing the newest settings of its source.
	FailedOver bool `json:"failed_over"`
}

// MirroredACLOrQuota is an ACL or a quota that was copied. It may have been removed since.
type MirroredACLOrQuota struct {
	Rule    []byte `json:"rule"`    // in the encoding of the metadata log, which keeps names that are not UTF-8
	Running bool   `json:"running"` // the mirrored rule still follows its source
}
