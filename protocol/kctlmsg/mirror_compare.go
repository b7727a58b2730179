package kctlmsg

import "fmt"

// CompareMirror asks a broker how the settings, ACLs and quotas of its cluster differ from those
// that the caller has read at a mirror's source. It changes nothing.
var CompareMirror = Method[CompareMirrorRequest, CompareMirrorResponse]{CompareMirrorKey}

// CompareMirrorKey is the API key of CompareMirror.
const CompareMirrorKey = 10065

// CompareMirrorRequest has the parts of the source that are to be compared.
type CompareMirrorRequest struct {
	Name   string                `json:"name"`
	Topics []SourceTopicSettings `json:"topics,omitempty"`
	Groups []SourceGroupSettings `json:"groups,omitempty"`
	// Rules has all of the source's ACLs if ACLsKnown is set, and all of its quotas if QuotasKnown
	// is.
	Rules       []MirroredACLOrQuota `json:"rules,omitempty"`
	ACLsKnown   bool                 `json:"acls_known,omitempty"`
	QuotasKnown bool                 `json:"quotas_known,omitempty"`
	// Readers are the source's groups that have offsets in the mirror's topics. A mirror with a
	// filter copies their ACLs.
	Readers []string `json:"readers,omitempty"`
	// Origins is what the source has mirrored from this cluster, or nil if the source does not
	// report it.
	Origins *MirrorOriginsResponse `json:"origins,omitempty"`
	// Missing asks what the clients of the topics that match Patterns, or of all topics, will miss.
	// The broker reads the source for that.
	Missing  bool     `json:"missing,omitempty"`
	Patterns []string `json:"patterns,omitempty"`
}

// SourceTopicSettings are the effective settings of a topic at the source.
type SourceTopicSettings struct {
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

// CompareMirrorResponse is the response to a CompareMirrorRequest.
type CompareMirrorResponse struct {
	Failure
	Findings []MirrorFinding  `json:"findings"`
	Missing  []UnmirroredItem `json:"missing"` // nil if it was not asked for
}

// MirrorFinding is one respect in which the destination and its source are not known to be equal.
type MirrorFinding struct {
	Kind  MirrorFindingKind `json:"kind"`
	Topic string            `json:"topic,omitempty"` // set for the settings of a topic
	Text  string            `json:"text"`
}

// MirrorFindingKind classifies a MirrorFinding.
type MirrorFindingKind string

// The values of MirrorFindingKind.
const (
	MirrorFindingDiffers    MirrorFindingKind = "differs"    // the mirror should have made it equal
	MirrorFindingIncomplete MirrorFindingKind = "incomplete" // it is still being mirrored, or a failure prevented the comparison
	MirrorFindingUnknown    MirrorFindingKind = "unknown"    // it cannot be compared with these credentials or these brokers
	MirrorFindingChanged    MirrorFindingKind = "changed"    // one side has changed it since mirroring ended
	MirrorFindingIntended   MirrorFindingKind = "intended"   // the mirror leaves it as it is on purpose
)

// NewFinding returns a finding of this kind with a formatted text.
func (k MirrorFindingKind) NewFinding(format string, args ...any) MirrorFinding {
	return MirrorFinding{Kind: k, Text: fmt.Sprintf(format, args...)}
}
