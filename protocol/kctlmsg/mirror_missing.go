package kctlmsg

// MissingItem is one thing that clients have at a mirror's source, and will miss in this cluster.
type MissingItem struct {
	Kind MissingKind `json:"kind"`
	// Topics and Groups have all names that the texts and the command mention.
	Topics []string `json:"topics,omitempty"`
	Groups []string `json:"groups,omitempty"`
	Count  int64    `json:"count,omitempty"` // of MissingJobs
	Text   string   `json:"text"`
	Advice string   `json:"advice"`
	// TransactionalIDs has the ids that the entry takes from the source's list of transactions.
	TransactionalIDs []string `json:"transactional_ids,omitempty"`
	// Command carries out the end of the advice. The user replaces its words in capitals.
	Command       string `json:"command,omitempty"`
	Unknown       bool   `json:"unknown,omitempty"` // the source does not tell whether it is missing
	BlocksCutover bool   `json:"waits,omitempty"`   // it holds up a cut-over
}

// MissingKind says what is missing.
type MissingKind string

// The values of MissingKind.
const (
	MissingGroups      MissingKind = "groups"      // the offsets of groups that the source does not show
	MissingJobs        MissingKind = "jobs"        // what share groups have finished above their start offsets
	MissingPermissions MissingKind = "permissions" // those that no copied ACL carries over
	MissingACLs        MissingKind = "acls"        // the effect of copied ACLs that match nothing here
	MissingSchemas     MissingKind = "schemas"
	MissingTopics      MissingKind = "topics"   // those that nobody has chosen to leave out
	MissingSettings    MissingKind = "settings" // size limits that an earlier freeze hides
	MissingUnchecked   MissingKind = "answer"   // nothing could be checked
)

// String returns the whole entry as one line.
func (m MissingItem) String() string {
	if m.Command == "" {
		return m.Note("").Text
	}
	return m.Note("").Text + " (`" + m.Command + "`)"
}

// Note returns the entry as a note for a mirror's status. A note can be hidden only for one topic
// and one group, so it lacks the command, and the entry's texts must name no more than those.
func (m MissingItem) Note(kind string) MirrorNote {
	n := MirrorNote{Kind: kind, Text: m.Text + "; " + m.Advice}
	if len(m.Topics) == 1 {
		n.Topic = m.Topics[0]
	}
	if len(m.Groups) == 1 {
		n.Group = m.Groups[0]
	}
	return n
}
