package kctlmsg

// PruneStrayLogs deletes the stray logs of the responding broker.
var PruneStrayLogs = Method[PruneStrayLogsRequest, PruneStrayLogsResponse]{10012}

// PruneStrayLogsRequest names the stray logs to delete. Without Paths, it deletes nothing and lists
// all stray logs.
type PruneStrayLogsRequest struct {
	// Kept allows the deletion of stray logs that contain a karst.keep file.
	Kept  bool     `json:"kept,omitempty"`
	Paths []string `json:"paths,omitempty"`
}

// PruneStrayLogsResponse lists the stray logs that were deleted, even if a later deletion failed.
// For a request without Paths it lists all stray logs.
type PruneStrayLogsResponse struct {
	Strays []StrayLog `json:"strays"`
	Failure
}

// StrayLog is a log on disk that the broker has quarantined and does not serve.
type StrayLog struct {
	Path      string `json:"path"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Bytes     int64  `json:"bytes"`
	Reason    string `json:"reason"`         // why it was not deleted, as a full clause
	Kept      bool   `json:"kept,omitempty"` // it does not expire, and only --kept deletes it
}

// StrayLogSummary summarizes the stray logs of one topic that are kept for the same reason.
type StrayLogSummary struct {
	Topic       string  `json:"topic"`
	Partitions  []int32 `json:"partitions"` // one entry for each stray
	Bytes       int64   `json:"bytes"`
	Reason      string  `json:"reason"`
	Kept        bool    `json:"kept,omitempty"`
	ExpiresInMs int64   `json:"expires_in_ms"`  // until the first log expires, unless the logs are kept
	Path        string  `json:"path,omitempty"` // of the first log
	// Paths has the directory for each entry of Partitions.
	Paths []string `json:"paths,omitempty"`
	// UntilRebuilt indicates that the logs are Kept only until their replicas have been rebuilt.
	UntilRebuilt bool `json:"replaced,omitempty"`
}
