package sourcecluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/mirror"
)

// SettingValues are the settings that are in effect for a topic, a group or a broker, by name.
type SettingValues = map[string]mirror.SourceSetting

const (
	// TopicsPerRequest keeps requests short: Kafka can take tens of milliseconds for all settings
	// of one topic.
	TopicsPerRequest = 25
	// groupsPerRequest bounds the size of a response, which includes all defaults for each group.
	groupsPerRequest = 500
)

// Settings reads the settings of resources with one request. It reads the settings listed in only,
// or all settings if only is empty.
func Settings(ctx context.Context, source kmsg.Requestor, kind kmsg.ConfigResourceType, names []string,
	only ...string,
) (map[string]mirror.Fact[SettingValues], error) {
	req, read := kmsg.NewPtrDescribeConfigsRequest(), map[string]mirror.Fact[SettingValues]{}
	if len(names) == 0 {
		return read, nil
	}
	req.IncludeSynonyms = kind == kmsg.ConfigResourceTypeTopic && len(only) == 0 // for setterOf
	for _, name := range names {
		req.Resources = append(req.Resources,
			kmsg.DescribeConfigsRequestResource{ResourceType: kind, ResourceName: name, ConfigNames: only})
	}
	resp, err := req.RequestWith(ctx, source)
	if err != nil {
		return nil, err
	}
	for _, r := range resp.Resources {
		read[r.ResourceName] = factOf(settingsOf(r.Configs), r.ErrorCode)
	}
	return read, nil
}

func settingsOf(configs []kmsg.DescribeConfigsResponseResourceConfig) SettingValues {
	values := make(SettingValues, len(configs))
	for _, c := range configs {
		if c.Value != nil {
			own := c.Source == kmsg.ConfigSourceDynamicTopicConfig || c.Source == kmsg.ConfigSourceGroupConfig
			values[c.Name] = mirror.SourceSetting{Value: *c.Value, Explicit: own, SynonymValue: setterOf(c)}
		}
	}
	return values
}

func setterOf(c kmsg.DescribeConfigsResponseResourceConfig) string {
	for _, s := range c.ConfigSynonyms {
		if s.Name == config.OriginSynonym && s.Value != nil {
			return *s.Value
		}
	}
	return ""
}

// GroupSettings are the settings that are explicitly set on the source's groups.
type GroupSettings struct {
	ByGroup map[string]mirror.Fact[map[string]string] // by group; nil if there are no such settings to copy
	// UnusedHidden indicates that the user may not list the groups that have settings, so groups
	// that have not been used yet are missing.
	UnusedHidden bool
}

// ReadSettings reads the settings of the selected groups that have offsets in the query's topics,
// and of those without any offsets, because a group is configured before it first reads. local are
// the groups that have settings in this cluster.
func (q GroupQuery) ReadSettings(ctx context.Context, source *kgo.Client, groups GroupQueryResult, local []string,
) (r GroupSettings, _ error) {
	// Settings of groups came with Kafka 4.0, as did this version of the heartbeat. Earlier brokers
	// log a request for them as an error.
	canList := groups.versions[kmsg.ListConfigResources] >= 1
	if !canList && groups.versions[kmsg.ConsumerGroupHeartbeat] < 1 || q.exclude == ".*" {
		return r, nil
	}
	ids := idsOf(groups.All)
	if canList && !q.ListsAllByName() {
		switch listed := ListGroupsWithSettings(ctx, source); {
		case listed.IsPresent():
			ids = listed.Value()
		case errors.Is(listed.Err(), kerr.ClusterAuthorizationFailed):
			r.UnusedHidden = true
		case !errors.Is(listed.Err(), kerr.UnsupportedVersion):
			return r, fmt.Errorf("failed to list the source groups that have settings: %w", listed.Err())
		}
	}
	ids = slices.Compact(slices.Sorted(slices.Values(slices.Concat(ids, local))))
	ids = slices.DeleteFunc(ids, func(id string) bool {
		g := groups.Group(id)
		return id == "" || !q.filter.Match(id) || len(g.Topics) > 0 && !g.HasOffsetsIn(q.Topics)
	})
	r.ByGroup = map[string]mirror.Fact[map[string]string]{}
	for some := range slices.Chunk(ids, groupsPerRequest) {
		read, err := Settings(ctx, source, kmsg.ConfigResourceTypeGroupConfig, some)
		if err != nil {
			return r, fmt.Errorf("failed to read group settings from the source: %w", err)
		}
		for _, id := range some {
			switch err := cmp.Or(groups.Group(id).Err, read[id].Err()); {
			case err == nil:
				r.ByGroup[id] = mirror.Present(ownValues(read[id].Value()))
			case !errors.Is(err, kerr.InvalidRequest): // otherwise the source does not know this type of resource
				r.ByGroup[id] = mirror.Unknown[map[string]string](err)
			}
		}
	}
	return r, nil
}

func ownValues(values SettingValues) map[string]string {
	own := map[string]string{}
	for name, s := range values {
		if s.Explicit {
			own[name] = s.Value
		}
	}
	return own
}

// ListGroupsWithSettings lists a cluster's groups that have settings.
func ListGroupsWithSettings(ctx context.Context, cluster *kgo.Client) mirror.Fact[[]string] {
	resp, err := requestIfSupported[*kmsg.ListConfigResourcesResponse](ctx, cluster,
		&kmsg.ListConfigResourcesRequest{ResourceTypes: []int8{int8(kmsg.ConfigResourceTypeGroupConfig)}})
	if err != nil || resp.Version < 1 { // version 0 lists only client metrics
		return mirror.Unknown[[]string](cmp.Or[error](err, kerr.UnsupportedVersion))
	}
	var ids []string
	for _, r := range resp.ConfigResources {
		ids = append(ids, r.Name)
	}
	return factOf(ids, resp.ErrorCode)
}
