package lag

import "testing"

func TestIsChangelog(t *testing.T) {
	const name = "app-counts-changelog"
	for use, want := range map[TopicUsage]bool{
		{Name: "prices", Compacted: true, OffsetsInGroup: 1}:                          false,
		{Name: "changelog__app--orders--default", Compacted: true, OffsetsInGroup: 1}: true,
		{Name: name, Compacted: true, OffsetsInGroup: 1}:                              true,
		{Name: name, Compacted: true}:                                                 false,
		{Name: name, OffsetsInGroup: 1}:                                               false,
		{Name: name, Compacted: true, OffsetsInTopic: 1, OffsetsInGroup: 2}:           false,
		{Name: name, Compacted: true, Share: true, OffsetsInGroup: 1}:                 false,
	} {
		if got := use.IsChangelog(); got != want {
			t.Errorf("%+v: got %v", use, got)
		}
	}
}
