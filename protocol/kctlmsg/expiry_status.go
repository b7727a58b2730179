package kctlmsg

// ExpiryStatus is what one broker knows of all brokers' clocks and defaults.
type ExpiryStatus struct {
	// AwaitingPeers says that the broker deletes nothing by itself yet, because it has heard too few
	// others since its start.
	AwaitingPeers bool `json:"unsettled,omitempty"`
	// ClockJumpMs is a leap of its wall clock that it does not believe yet. With JumpAtStartup, that is the
	// time since its last run.
	ClockJumpMs   int64 `json:"leap_ms,omitempty"`
	JumpAtStartup bool  `json:"leap_at_start,omitempty"`
	// SkewMs says how far each clock that is far off is ahead of the median. With NoMajority, the
	// median itself may be wrong.
	SkewMs     map[int32]int64   `json:"skew_ms,omitempty"`
	NoMajority bool              `json:"no_majority,omitempty"`
	Mismatches []DefaultMismatch `json:"differences,omitempty"`
}

// DefaultMismatch is a default that is not the same on all brokers.
type DefaultMismatch struct {
	Names   []string         `json:"names"`             // the setting and its synonyms; the values are those of the first
	Values  map[int32]string `json:"values"`            // nil for a user who may not describe settings
	Dynamic []int32          `json:"dynamic,omitempty"` // the brokers for which it is set at run time
	// Explicit are the brokers that do not merely have the built-in value.
	Explicit []int32 `json:"chosen,omitempty"`
	// AffectsDeletion says that the setting decides what is deleted. All brokers then go by Effective.
	AffectsDeletion bool   `json:"deletes,omitempty"`
	Effective       string `json:"in_force,omitempty"`
	ForMs           int64  `json:"for_ms"` // how long no broker's value has changed
}
