package kctlmsg

// BackgroundStatus is a broker's report on its background work.
type BackgroundStatus struct {
	Failing []FailingTask `json:"failing,omitempty"`
}

// FailingTask summarizes the failures of one kind of background work, and describes the oldest
// failure.
type FailingTask struct {
	Part  string `json:"part"` // a taskhealth.Kind
	Count int    `json:"count"`
	ForMs int64  `json:"for_ms"`
	// These fields are left empty if they could name a resource that the caller may not describe.
	Subject string `json:"subject,omitempty"`
	Reason  string `json:"reason,omitempty"`
	// Names lists the resources that Subject and Reason mention.
	Names *FailureResources `json:"names,omitempty"`
}

// FailureResources lists the resources that a user must be allowed to describe to see the details
// of a failure.
type FailureResources struct {
	Topics   []string `json:"topics,omitempty"`
	Group    string   `json:"group,omitempty"`
	Settings bool     `json:"settings,omitempty"` // those of the cluster
}
