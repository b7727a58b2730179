package lag

import "strings"

// TopicUsage describes how a group uses one of its topics.
type TopicUsage struct {
	Name           string
	Compacted      bool // cleanup.policy includes compact; false if the policy is unknown
	Share          bool // the group is a share group
	OffsetsInTopic int  // partitions of this topic in which the group has a committed offset
	OffsetsInGroup int  // like OffsetsInTopic, over all of the group's topics
}

// IsChangelog reports whether a topic is excluded from a group's lag. Stream processors such as Faust
// and Quix Streams subscribe to the compacted topic that backs their state, but never commit an offset
// in it, so its lag would grow indefinitely.
//
// The rule is narrow, because a consumer that fails on the first record of a topic has no offset there
// either. So the topic must be compacted, and named as Kafka Streams, Quix Streams and Faust name
// their changelogs. A changelog with another name shows a false lag, which is safer than hiding a
// real one. A share group cannot restore state from a topic, so it has no changelogs.
func (u TopicUsage) IsChangelog() bool {
	return u.Compacted && !u.Share && u.OffsetsInTopic == 0 && u.OffsetsInGroup > 0 &&
		strings.Contains(u.Name, "changelog")
}
