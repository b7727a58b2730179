package kctlmsg

// GroupLags asks any broker for the lag of all groups, measured after the request arrived.
var GroupLags = Method[GroupLagsRequest, GroupLagsResponse]{10044}

// GroupLagsRequest holds the options of GroupLags.
type GroupLagsRequest struct {
	Progress bool     `json:"progress,omitempty"` // also fill in GroupLagsResponse.Progress
	Groups   []string `json:"groups,omitempty"`   // only these; empty: all
	// ProblemsOnly asks only for the progress of the groups that have a problem. In a large cluster
	// the result may be some seconds old.
	ProblemsOnly bool `json:"trouble,omitempty"`
}

// GroupLagsResponse is the response to GroupLags. It leaves out the groups that could not be
// measured completely.
type GroupLagsResponse struct {
	Groups map[string]TotalLag `json:"groups"`
	// Progress also has the groups that were measured in part.
	Progress []GroupProgress `json:"progress,omitempty"`
	Partial  bool            `json:"partial,omitempty"` // a coordinator is loading or did not respond
	// LeftOut counts the groups that the budget for measuring lag did not reach, and LiveLeftOut
	// those of them that have members. A group that the request names is always measured.
	LeftOut     int `json:"left_out,omitempty"`
	LiveLeftOut int `json:"live_left_out,omitempty"`
	// Unsure lists the groups for which GroupProgress.Unsure is set.
	Unsure []string `json:"unsure,omitempty"`
}

// TotalLag is a group's lag over the topics in which it has an offset or an assignment.
type TotalLag struct {
	Topics    int   `json:"topics"`
	Lag       int64 `json:"lag"`
	TimeLagMs int64 `json:"time_lag_ms"`
}

// The calls of package clusterview, which encodes their bodies. They use the cluster port only.
var (
	ClusterViewLogEnds = Method[[]byte, []byte]{10041}
	ClusterViewGroup   = Method[[]byte, []byte]{10042}
	ClusterViewHistory = Method[[]byte, []byte]{10043}
)
