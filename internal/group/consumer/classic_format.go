package consumer

import (
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
)

// classicSubscription is a ConsumerProtocolSubscription, the metadata in a consumer's JoinGroup.
type classicSubscription struct {
	topics []string
	owned  membership.Partitions // version 1 and up; empty for eager members, which revoke everything before they join
	rack   string                // version 3 and up
}

// classicVersion is the newest known version of subscriptions and assignments. Later ones may only append fields.
const classicVersion = 3

func decodeSubscription(data []byte, im *metadata.Image) (classicSubscription, error) {
	r := &codec.Reader{Rest: data}
	version := r.Int16()
	if version < 0 {
		r.Fail("negative version")
	}
	sub := classicSubscription{topics: sortedUnique(r.Strings()), owned: membership.Partitions{}}
	r.Bytes()                            // the assignor's user data
	if version >= 1 && len(r.Rest) > 0 { // kafkajs and kafka-go write version 1 with the fields of version 0
		sub.owned = readNamedPartitions(r, im)
	}
	if version >= 3 {
		r.Int32() // generation
		sub.rack = r.String()
	}
	if r.Err != nil {
		return sub, fmt.Errorf("unreadable subscription: %w", r.Err)
	}
	return sub, nil
}

// decodeAssignment reads a ConsumerProtocolAssignment, the payload of the response to a consumer's
// SyncGroup.
func decodeAssignment(data []byte, im *metadata.Image) (membership.Partitions, error) {
	if len(data) == 0 {
		return membership.Partitions{}, nil
	}
	r := &codec.Reader{Rest: data}
	r.Int16()
	assigned := readNamedPartitions(r, im)
	if len(r.Bytes()) > 0 {
		return nil, errors.New("its assignor sends user data, which the broker's assignors cannot provide")
	}
	if r.Err != nil {
		return nil, fmt.Errorf("unreadable assignment: %w", r.Err)
	}
	return assigned, nil
}

// readNamedPartitions reads a list of topic names with their partitions. It leaves out topics that
// do not exist.
func readNamedPartitions(r *codec.Reader, im *metadata.Image) membership.Partitions {
	lists := map[string][]int32{}
	for range r.ArrayLen(6) {
		name := r.String()
		lists[name] = append(lists[name], r.Int32s()...)
	}
	set := membership.Partitions{}
	for name, partitions := range lists {
		if t, ok := im.Topic(name); ok {
			set.Add(t.ID, partitions...)
		}
	}
	return set
}

// encodeAssignment writes a classic member's partitions in the version of its subscription.
func encodeAssignment(m *member, im *metadata.Image) []byte {
	var topics codec.Writer
	var count int32
	for _, id := range membership.TopicIDs(m.Assigned) {
		if t, ok := im.TopicByID(id); ok {
			count++
			topics = topics.NonCompactString(t.Name).Int32(int32(len(m.Assigned[id])))
			for _, p := range m.Assigned[id] {
				topics = topics.Int32(p)
			}
		}
	}
	subscription := codec.Reader{Rest: m.Data.classic.protocols[0].Metadata}
	const noUserData = -1
	return append(codec.Writer{}.Int16(min(subscription.Int16(), classicVersion)).Int32(count), topics...).Int32(noUserData)
}
