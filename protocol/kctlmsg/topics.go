package kctlmsg

// DescribeTopics asks a broker for the size and the usage of topics. The response covers the
// partitions that the broker leads and the groups that it coordinates. It omits the topics and
// groups that the caller may not describe.
var DescribeTopics = Method[DescribeTopicsRequest, DescribeTopicsResponse]{10045}

// DescribeTopicsRequest names topics.
type DescribeTopicsRequest struct {
	Topics []string `json:"topics"`
	// Usage also asks for the last write and the number of groups, and GroupNames for the groups.
	Usage      bool `json:"usage,omitempty"`
	GroupNames bool `json:"group_names,omitempty"`
}

// DescribeTopicsResponse is the response to DescribeTopics.
type DescribeTopicsResponse struct {
	Failure
	Topics []Topic `json:"topics"`
	// OffsetsPartitions is the number of partitions of __consumer_offsets, and Coordinated lists
	// those whose groups are included.
	OffsetsPartitions int     `json:"offsets_partitions,omitempty"`
	Coordinated       []int32 `json:"coordinated,omitempty"`
	// SeesAllGroups reports whether the caller may describe a group of any name. It depends only on
	// the ACLs, so it does not reveal whether a hidden group exists.
	SeesAllGroups bool `json:"sees_all_groups,omitempty"`
}

// Topic is one broker's part of a topic's size and usage.
type Topic struct {
	Name string `json:"name"`
	// Sizes has the local size in bytes of each partition that the broker leads and could examine.
	Sizes      map[int32]int64 `json:"sizes,omitempty"`
	Tiered     bool            `json:"tiered,omitempty"`
	HasRecords bool            `json:"has_records,omitempty"`
	// LastWriteMs is the time of the last write by the broker's clock, or 0 if it knows of none.
	LastWriteMs int64        `json:"last_write_ms,omitempty"`
	GroupCount  int          `json:"group_count,omitempty"`
	Groups      []TopicGroup `json:"groups,omitempty"`
}

// TopicGroup is a group that subscribes to a topic or has offsets in it.
type TopicGroup struct {
	Group string `json:"group"`
	Type  string `json:"type"`
	// Members is the group's number of members, or 0 if none of them subscribes to the topic.
	Members int `json:"members"`
}
