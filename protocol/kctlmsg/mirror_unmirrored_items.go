package kctlmsg

// UnmirroredItem is something that clients have at a mirror's source, and that will be missing in this
// cluster.
type UnmirroredItem struct {
	Kind UnmirroredKind `json:"kind"`
	// Topics and Groups have all names that the texts and the command mention.
	Topics []string `json:"topics,omitempty"`
	Groups []string `json:"groups,omitempty"`
	Count  int64    `json:"count,omitempty"` // of UnmirroredShareAcks
	Text   string   `json:"text"`
	Advice string   `json:"advice"`
	// TransactionalIDs has the ids that the entry takes from the source's list of transactions.
	TransactionalIDs []string `json:"transactional_ids,omitempty"`
	// Command performs the last step of the advice. The user replaces its upper-case placeholders.
	Command       string `json:"command,omitempty"`
	Unknown       bool   `json:"unknown,omitempty"` // the source does not report whether it is missing
	BlocksCutover bool   `json:"waits,omitempty"`   // a cutover waits for it
}

// UnmirroredKind is the type of an UnmirroredItem.
type UnmirroredKind string

// The values of UnmirroredKind.
const (
	UnmirroredGroups      UnmirroredKind = "groups"      // the offsets of groups that the source does not show
	UnmirroredShareAcks   UnmirroredKind = "jobs"        // the records that share groups have finished above their start offsets
	UnmirroredPermissions UnmirroredKind = "permissions" // those that no copied ACL carries over
	UnmirroredACLs        UnmirroredKind = "acls"        // the effect of copied ACLs that match nothing here
	UnmirroredSchemas     UnmirroredKind = "schemas"
	UnmirroredTopics      UnmirroredKind = "topics"   // those that nobody has chosen to leave out
	UnmirroredSettings    UnmirroredKind = "settings" // size limits that an earlier freeze hides
	UnmirroredKindUnknown UnmirroredKind = "answer"   // nothing could be checked
)

// String returns the whole entry as one line.
func (m UnmirroredItem) String() string {
	if m.Command == "" {
		return m.ToMirrorNote("").Text
	}
	return m.ToMirrorNote("").Text + " (`" + m.Command + "`)"
}

// ToMirrorNote returns the item as a note for a mirror's status. ACLs can hide a note only for one topic
// and one group, so the note omits the command, and the item's texts must name no more than those.
func (m UnmirroredItem) ToMirrorNote(kind string) MirrorNote {
	n := MirrorNote{Kind: kind, Text: m.Text + "; " + m.Advice}
	if len(m.Topics) == 1 {
		n.Topic = m.Topics[0]
	}
	if len(m.Groups) == 1 {
		n.Group = m.Groups[0]
	}
	return n
}
