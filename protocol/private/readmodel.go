package private

// GroupLags asks any broker for the lag of all groups, measured after the request arrived.
var GroupLags = Method[Empty, Lags]{10044}

// Lags leaves out the groups that could not be measured completely.
type Lags struct {
	Groups map[string]TotalLag `json:"groups"`
}

// TotalLag is a group's lag over the topics in which it has an offset or an assignment.
type TotalLag struct {
	Topics    int   `json:"topics"`
	Lag       int64 `json:"lag"`
	TimeLagMs int64 `json:"time_lag_ms"`
}

// The calls of package readmodel, which encodes their bodies. They need cluster level 2 and use the cluster port only.
var (
	ModelReport  = Method[[]byte, []byte]{10040}
	ModelEnds    = Method[[]byte, []byte]{10041}
	ModelGroup   = Method[[]byte, []byte]{10042}
	ModelHistory = Method[[]byte, []byte]{10043}
)
