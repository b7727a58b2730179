package metasync_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
)

// offer makes the source offer one more request, and connects anew so that the client sees that.
func (r *fixture) offer(key kmsg.Key, version int16) {
	r.source.WithState(func(st *mirrortest.State) { st.Versions[key] = version })
	var err error
	r.client, err = kgo.NewClient(kgo.SeedBrokers(r.source.Address()), kgo.RequestRetries(0))
	r.must(err)
	r.t.Cleanup(r.client.Close)
}

func TestLostPermissionKeepsGroupSettingsAndBlocksNothing(t *testing.T) {
	r := newFixture(t, nil)
	r.setGroup("g", mirrortest.Group{Offsets: at(2)})
	r.wantOffset("g", 2)
	for _, req := range mirrortest.ServedRequests[*kmsg.DescribeConfigsRequest](r.source) {
		if req.Resources[0].ResourceType == kmsg.ConfigResourceTypeGroupConfig {
			t.Fatal("a source without settings of groups got a request for them")
		}
	}
	r.offer(kmsg.ConsumerGroupHeartbeat, 1)
	respond := func(code int16, settings map[string]string) {
		mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeConfigsResponse) {
			resp.Resources[0].ErrorCode = code
			for name, value := range settings {
				resp.Resources[0].Configs = append(resp.Resources[0].Configs,
					kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value, Source: kmsg.ConfigSourceGroupConfig})
			}
		})
	}
	wantLevel := func(want string) {
		t.Helper()
		r.wantFinish()
		got := r.Quorum.Image().Configs(metadata.Resource{Type: metadata.ResourceGroup, Name: "g"})
		if got["share.isolation.level"] != want || len(got) > 1 {
			t.Fatalf("the group has the settings %v here, want the isolation level %q", got, want)
		}
	}
	respond(0, map[string]string{"share.isolation.level": "read_committed", "share.delivery.count.limit": "9999"})
	wantLevel("read_committed")
	r.wantNotes(r.syncer.Report().Skipped, "cannot use the source's value of share.delivery.count.limit")

	respond(kerr.GroupAuthorizationFailed.Code, nil)
	wantLevel("read_committed")
	preview, err := r.MetaSync.Preview(t.Context(), r.client, nil, []string{"t"})
	r.must(err)
	r.wantNotes(preview.MissingPermissions, "Grant DescribeConfigs on those groups")

	respond(0, nil)
	r.syncer = r.MetaSync.NewSyncer(mirrortest.MirrorName)
	r.wantOffset("g", 2)
	wantLevel("")
}

func TestUnusedGroupSettingsAreRemovedAfterControllerChange(t *testing.T) {
	r := newFixture(t, map[string]string{mirror.GroupsInclude: "unused"})
	r.offer(kmsg.ConsumerGroupHeartbeat, 1)
	for _, level := range []string{"read_committed", ""} {
		mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeConfigsResponse) {
			resp.Resources[0].ErrorCode = 0
			if level != "" {
				resp.Resources[0].Configs = []kmsg.DescribeConfigsResponseResourceConfig{
					{Name: "share.isolation.level", Value: &level, Source: kmsg.ConfigSourceGroupConfig},
				}
			}
		})
		r.syncer = r.MetaSync.NewSyncer(mirrortest.MirrorName)
		r.wantFinish()
		got := r.Quorum.Image().Configs(metadata.Resource{Type: metadata.ResourceGroup, Name: "unused"})
		if got["share.isolation.level"] != level {
			t.Fatalf("the group has the settings %v here, want the isolation level %q", got, level)
		}
	}
	if left := r.TopicSelection().Mirror.ConfiguredGroups; len(left) > 0 {
		t.Errorf("the mirror still records %q", left)
	}
}

func TestShareGroupWithoutLagResumesAtLogEnd(t *testing.T) {
	r := newFixture(t, nil)
	r.offer(kmsg.DescribeShareGroupOffsets, 1)
	for lag, want := range map[int64]int64{0: 5, 1: 2, -1: 2} {
		mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.DescribeShareGroupOffsetsResponse) {
			resp.Groups = []kmsg.DescribeShareGroupOffsetsResponseGroup{{
				GroupID: "queue", Topics: []kmsg.DescribeShareGroupOffsetsResponseGroupTopic{{
					Topic:      "t",
					Partitions: []kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{{StartOffset: 2, Lag: lag}},
				}},
			}}
		})
		q := sourcecluster.NewGroupQuery(nil, mirror.Settings{}, map[string]bool{"t": true})
		q.Known["queue"] = sourcecluster.NewGroup("queue", true)
		start := q.Read(t.Context(), r.client).Group("queue").Offset(group.TopicPartition{Topic: "t"})
		if got, err := start.Value().Offset, start.Err(); err != nil || got != want {
			t.Errorf("with the lag %d, the group goes on at %d, want %d; %v", lag, got, want, err)
		}
	}
}
