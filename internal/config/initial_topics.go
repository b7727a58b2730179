package config

import (
	"strconv"
	"strings"
	"unicode"
)

// InitialTopic is a topic that the broker creates at start-up if it does not exist.
type InitialTopic struct {
	Name          string
	Partitions    int32  // -1: the broker's default
	Replicas      int16  // -1: the broker's default
	CleanupPolicy string // empty: the broker's default
}

// ParseInitialTopics reads karst.create.topics: NAME[:PARTITIONS[:REPLICAS[:POLICY]]], separated by commas or white space.
func ParseInitialTopics(value string) ([]InitialTopic, error) {
	var topics []InitialTopic
	for _, entry := range strings.FieldsFunc(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		if last := len(topics) - 1; last >= 0 && isPolicy(topics[last].CleanupPolicy) && isPolicy(entry) {
			topics[last].CleanupPolicy += "," + entry // the second half of "compact,delete"
			continue
		}
		var fields [4]string
		copy(fields[:], strings.SplitN(entry, ":", len(fields)))
		t := InitialTopic{
			Name: fields[0], Partitions: int32(optionalCount(fields[1], 32)), Replicas: int16(optionalCount(fields[2], 16)), CleanupPolicy: fields[3],
		}
		if !isName(t.Name) || t.Partitions == 0 || t.Replicas == 0 || t.CleanupPolicy != "" && !isPolicy(t.CleanupPolicy) {
			return nil, &ValueError{
				Name: "karst.create.topics", Value: entry,
				Reason: "Expected NAME[:PARTITIONS[:REPLICAS[:POLICY]]], such as orders:6:1 or prices:1:1:compact",
			}
		}
		topics = append(topics, t)
	}
	return topics, nil
}

func isPolicy(s string) bool { return s == "compact" || s == "delete" }

// optionalCount returns -1 for the empty string and 0 for anything but a positive number.
func optionalCount(s string, bits int) int64 {
	if s == "" {
		return -1
	}
	n, err := strconv.ParseInt(s, 10, bits)
	if err != nil {
		return 0
	}
	return max(n, 0)
}
