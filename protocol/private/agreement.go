package private

// Agreement is what one broker knows of all brokers' clocks and defaults.
type Agreement struct {
	// Unsettled says that the broker deletes nothing by itself yet, because it has heard too few
	// others since its start.
	Unsettled bool `json:"unsettled,omitempty"`
	// LeapMs is a leap of its wall clock that it does not believe yet. With LeapAtStart, that is the
	// time since its last run.
	LeapMs      int64 `json:"leap_ms,omitempty"`
	LeapAtStart bool  `json:"leap_at_start,omitempty"`
	// SkewMs says how far each clock that is far off is ahead of the median. With NoMajority, the
	// median itself may be wrong.
	SkewMs      map[int32]int64 `json:"skew_ms,omitempty"`
	NoMajority  bool            `json:"no_majority,omitempty"`
	Differences []Difference    `json:"differences,omitempty"`
}

// Difference is a default that is not the same on all brokers.
type Difference struct {
	Names   []string         `json:"names"`             // the setting and its synonyms; the values are those of the first
	Values  map[int32]string `json:"values"`            // nil for a user who may not describe settings
	Dynamic []int32          `json:"dynamic,omitempty"` // the brokers for which it is set at run time
	// Chosen are the brokers that do not merely have the built-in value.
	Chosen []int32 `json:"chosen,omitempty"`
	// Deletes says that the setting decides what is deleted. All brokers then go by InForce.
	Deletes bool   `json:"deletes,omitempty"`
	InForce string `json:"in_force,omitempty"`
	ForMs   int64  `json:"for_ms"` // how long no broker's value has changed
}
