package protocol

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestResponseErrorsAreFoundWithResourceNames(t *testing.T) {
	type partitions = []kmsg.OffsetFetchResponseGroupTopicPartition
	resp := &kmsg.OffsetFetchResponse{Groups: []kmsg.OffsetFetchResponseGroup{
		{Group: "well", Topics: []kmsg.OffsetFetchResponseGroupTopic{{Topic: "t", Partitions: make(partitions, 3)}}},
		{Group: "a", ErrorCode: 30},
		{Group: "b", Topics: []kmsg.OffsetFetchResponseGroupTopic{
			{Topic: "t", Partitions: partitions{{}, {Partition: 1, ErrorCode: 29}, {Partition: 2, ErrorCode: 29}}},
			{TopicID: [16]byte{7}, Partitions: partitions{{ErrorCode: 29}}},
		}},
	}}
	want := []ResponseError{
		{Code: 30, Group: "a"}, {Code: 29, Group: "b", Topic: "t", Partition: 1}, {Code: 29, Group: "b", TopicID: [16]byte{7}},
	}
	if got := errorsIn(resp); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	resp.Groups = resp.Groups[:1]
	if n := testing.AllocsPerRun(10, func() { errorsIn(resp) }); n != 0 {
		t.Errorf("a response without errors costs %v allocations", n)
	}
}
