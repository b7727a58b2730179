package private

// LetterFault says why a share group's dead-letter topic cannot work. It completes a sentence that
// begins with the topic. It is empty if there is no fault.
type LetterFault string

// The faults.
const (
	LettersMisnamed   LetterFault = "has an invalid name"
	LettersUnprefixed LetterFault = "does not begin with the brokers' errors.deadletterqueue.topic.name.prefix"
	LettersMissing    LetterFault = "does not exist"
	LettersDisabled   LetterFault = "lacks errors.deadletterqueue.group.enable=true"
	LettersLoop       LetterFault = "is read by the group itself"
	LettersCompacted  LetterFault = "is compacted, so it refuses letters without a key, and deletes others"
	LettersTooSmall   LetterFault = "has a max.message.bytes that may be too small for a letter's headers"
)

// Blocks reports whether no letter may be written. Despite the other faults, some letters arrive.
func (f LetterFault) Blocks() bool { return f != "" && f != LettersCompacted && f != LettersTooSmall }

// LetterTopic describes a dead-letter topic that has a fault.
type LetterTopic struct {
	Name   string      `json:"name"` // empty if the user may not describe it
	Prefix string      `json:"prefix,omitempty"`
	Fault  LetterFault `json:"fault"`
}
