package kctlmsg

import "fmt"

// CompareMirror asks a broker how the settings, ACLs and quotas of its cluster differ from those
// that the caller has read at a mirror's source. It changes nothing.
var CompareMirror = Method[CompareRequest, CompareResponse]{CompareMirrorKey}

// CompareMirrorKey is the API key of CompareMirror.
const CompareMirrorKey = 10065

// CompareRequest has the parts of the source that are to be compared.
type CompareRequest struct {
	Name   string                `json:"name"`
	Topics []SourceSettings      `json:"topics,omitempty"`
	Groups []SourceGroupSettings `json:"groups,omitempty"`
	// Rules has all of the source's ACLs if ACLsKnown is set, and all of its quotas if QuotasKnown
	// is.
	Rules       []OriginRule `json:"rules,omitempty"`
	ACLsKnown   bool         `json:"acls_known,omitempty"`
	QuotasKnown bool         `json:"quotas_known,omitempty"`
	// Readers are the source's groups that have offsets in the mirror's topics. A mirror with a
	// filter copies their ACLs.
	Readers []string `json:"readers,omitempty"`
	// Origins is what the source has mirrored from this cluster, or nil if the source does not
	// report it.
	Origins *Origins `json:"origins,omitempty"`
	// Missing asks what the clients of the topics that match Patterns, or of all topics, will miss.
	// The broker reads the source for that.
	Missing  bool     `json:"missing,omitempty"`
	Patterns []string `json:"patterns,omitempty"`
}

// SourceSettings are the effective settings of a topic at the source.
type SourceSettings struct {
	Name     string                   `json:"name"`
	Settings map[string]SourceSetting `json:"settings"`
}

// SourceSetting is the value of one setting.
type SourceSetting struct {
	Value        string `json:"value"`
	Explicit     bool   `json:"own,omitempty"` // it is not a broker default
	SynonymValue string `json:"as,omitempty"`  // the value of its config.OriginSynonym
}

// SourceGroupSettings are the settings that a group itself sets at the source.
type SourceGroupSettings struct {
	Name   string            `json:"name"`
	Values map[string]string `json:"values"`
	// Follows indicates that the group belongs to the source, so that the mirror copies its
	// settings.
	Follows  bool `json:"follows,omitempty"`
	UsedHere bool `json:"used_here,omitempty"` // it has members here, or has committed here
}

// CompareResponse is the response to a CompareRequest.
type CompareResponse struct {
	Failure
	Findings []MirrorFinding `json:"findings"`
	Missing  []MissingItem   `json:"missing"` // nil if it was not asked for
}

// MirrorFinding is one respect in which the destination and its source are not known to be equal.
type MirrorFinding struct {
	Kind  FindingKind `json:"kind"`
	Topic string      `json:"topic,omitempty"` // set for the settings of a topic
	Text  string      `json:"text"`
}

// FindingKind classifies a MirrorFinding.
type FindingKind string

// The values of FindingKind.
const (
	FindingDiffers    FindingKind = "differs"    // the mirror should have made it equal
	FindingIncomplete FindingKind = "incomplete" // it is still being mirrored, or a failure prevented the comparison
	FindingUnknown    FindingKind = "unknown"    // it cannot be compared with these credentials or these brokers
	FindingChanged    FindingKind = "changed"    // one side has changed it since mirroring ended
	FindingIntended   FindingKind = "intended"   // the mirror leaves it as it is on purpose
)

// Finding returns a finding of this kind with a formatted text.
func (k FindingKind) Finding(format string, args ...any) MirrorFinding {
	return MirrorFinding{Kind: k, Text: fmt.Sprintf(format, args...)}
}
