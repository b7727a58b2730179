package kctlmsg

// ExpiryStatus is what one broker knows about the clocks and the default settings of all brokers,
// which determine when data expires.
type ExpiryStatus struct {
	// AwaitingPeers indicates that the broker deletes nothing automatically yet, because it has
	// heard from too few other brokers since startup.
	AwaitingPeers bool `json:"unsettled,omitempty"`
	// ClockJumpMs is the size of a wall clock jump that the broker does not trust yet. With
	// JumpAtStartup, it is the time since the broker last ran.
	ClockJumpMs   int64 `json:"leap_ms,omitempty"`
	JumpAtStartup bool  `json:"leap_at_start,omitempty"`
	// SkewMs has, for each broker whose clock is far off, how far that clock is ahead of the
	// median. With NoMajority, the median itself may be wrong.
	SkewMs     map[int32]int64          `json:"skew_ms,omitempty"`
	NoMajority bool                     `json:"no_majority,omitempty"`
	Mismatches []DefaultSettingMismatch `json:"differences,omitempty"`
}

// DefaultSettingMismatch describes a default setting that differs between brokers.
type DefaultSettingMismatch struct {
	Names   []string         `json:"names"`             // the setting and its synonyms; the values are those of the first
	Values  map[int32]string `json:"values"`            // nil for a user who may not describe settings
	Dynamic []int32          `json:"dynamic,omitempty"` // the brokers for which it is set at run time
	// Explicit lists the brokers that set the value and do not just use the built-in default.
	Explicit []int32 `json:"chosen,omitempty"`
	// AffectsDeletion indicates that the setting determines what is deleted. All brokers then use
	// the value Effective.
	AffectsDeletion bool   `json:"deletes,omitempty"`
	Effective       string `json:"in_force,omitempty"`
	ForMs           int64  `json:"for_ms"` // how long no broker's value has changed
}
