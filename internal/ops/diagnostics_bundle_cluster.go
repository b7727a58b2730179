package ops

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// AddClusterToBundle adds a health snapshot to the bundle, and the brokers' further details about
// themselves, their topics and their groups. Each part has its own timeout, so a broker that hangs
// makes only its own parts fail.
func (c Client) AddClusterToBundle(ctx context.Context, b *DiagnosticsBundle, s *health.Snapshot) {
	first := *s
	first.Recheck, first.Nodes = nil, maps.Clone(s.Nodes)
	for id, n := range first.Nodes {
		n.Refusals = nil // they contain user names
		first.Nodes[id] = n
	}
	AddBundlePart(b, "cluster.json", "brokers, quorum, disks, partitions, log problems", first, nil)
	b.Missing = append(b.Missing, s.Gaps...)
	for _, m := range s.RegisteredBrokers() {
		why, silent := s.LogErrors[m.ID]
		if !m.Responded {
			b.Missing = append(b.Missing, health.MissingInput{What: health.FindingSubjectForBroker(m.ID), Why: m.State})
		} else if silent {
			b.Missing = append(b.Missing, health.MissingInput{What: "logs of " + health.FindingSubjectForBroker(m.ID), Why: why})
		}
	}
	settings, err := c.bundleSettings(ctx, s)
	AddBundlePart(b, "settings.json", "non-default broker and topic settings", settings, err)
	replicas, err := c.bundleReplicas(ctx, s)
	AddBundlePart(b, "replicas.json", "directory, size and lag of each replica", replicas, err)
	groups, err := c.bundleGroups(ctx)
	AddBundlePart(b, "groups.json", "state and committed offsets of each group", groups, err)
	events, err := c.bundleEvents(ctx)
	AddBundlePart(b, "events.json", "history of findings, changes, broker startups and shutdowns", events, err)
}

// plainText matches the names of the settings whose text values a bundle may show. The value of any
// other setting may be a URL with a password, a user's name, or a secret under the wrong name.
var plainText = lazyregexp.New(`^((advertised\.)?listeners|listener\.security\.protocol\.map|log\.dirs?|` +
	`broker\.rack|.*(cleanup\.policy|compression\.type|timestamp\.type|ssl\.client\.auth|` +
	`sasl\.enabled\.mechanisms|throttled\.replicas)|` +
	`karst\.(data|join|durability|record\.validation|disk\.reserve|memory\.limit|cluster\.tls|` +
	`(cluster|gossip)\.(addr|advertise)))$`)

func bundledValue(s kmsg.DescribeConfigsResponseResourceConfig) string {
	harmless := []kmsg.ConfigType{
		kmsg.ConfigTypeBoolean, kmsg.ConfigTypeShort, kmsg.ConfigTypeInt, kmsg.ConfigTypeLong, kmsg.ConfigTypeDouble,
	}
	if s.IsSensitive || s.Value == nil || !slices.Contains(harmless, s.ConfigType) && !plainText().MatchString(s.Name) {
		return "[left out]"
	}
	return *s.Value
}

// bundleSettings returns values by resource and name.
func (c Client) bundleSettings(ctx context.Context, s *health.Snapshot) (map[string]map[string]string, error) {
	ids := responsiveBrokers(s)
	responses, errs := queryEach(ctx, ids, func(ctx context.Context, id int32) (*kmsg.DescribeConfigsResponse, error) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Resources = []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: fmt.Sprint(id)},
		}
		if id == ids[0] {
			for _, t := range s.Topics {
				req.Resources = append(req.Resources,
					kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.Name})
			}
		}
		return req.RequestWith(ctx, ChunkingRequestor(c.Kafka.Broker(int(id))))
	})
	all := map[string]map[string]string{}
	for i, a := range responses {
		if errs[i] != nil {
			continue
		}
		for _, r := range a.Resources {
			resource, own := "broker "+r.ResourceName, r.ResourceType == kmsg.ConfigResourceTypeBroker
			if !own {
				resource = "topic " + r.ResourceName
			}
			if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
				errs[i] = fmt.Errorf("%s: %w", resource, err) // one error is reported for all failures
				continue
			}
			all[resource] = map[string]string{}
			for _, v := range r.Configs {
				if v.Source == kmsg.ConfigSourceDynamicTopicConfig || own && v.Source != kmsg.ConfigSourceDefaultConfig {
					all[resource][v.Name] = bundledValue(v)
				}
			}
		}
	}
	return all, errors.Join(errs...)
}

type bundledReplica struct {
	Broker     int32
	Dir, Topic string
	Partition  int32
	Bytes, Lag int64
}

func (c Client) bundleReplicas(ctx context.Context, s *health.Snapshot) (all []bundledReplica, _ error) {
	responses, errs := queryEach(ctx, responsiveBrokers(s),
		func(ctx context.Context, id int32) (kadm.DescribedLogDirs, error) {
			return kadm.NewClient(c.Kafka).DescribeBrokerLogDirs(ctx, id, nil)
		})
	for _, dirs := range responses {
		errs = append(errs, dirs.Error())
		for _, p := range dirs.SortedPartitions() {
			all = append(all, bundledReplica{p.Broker, p.Dir, p.Topic, p.Partition, p.Size, p.OffsetLag})
		}
	}
	return all, errors.Join(errs...)
}

// bundledGroup is a consumer group in a bundle. It leaves out the metadata of commits and of
// members, because applications may put anything there.
type bundledGroup struct {
	Coordinator     int32
	State, Protocol string
	Committed       map[string]int64 // by TOPIC-PARTITION
}

func (c Client) bundleGroups(ctx context.Context) (map[string]bundledGroup, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*ResponseTimeout)
	defer cancel()
	admin, all := kadm.NewClient(c.Kafka), map[string]bundledGroup{}
	listed, err := admin.ListGroups(ctx)
	offsets := c.FetchGroupOffsets(ctx, listed.Groups())
	for id, g := range listed {
		all[id] = bundledGroup{g.Coordinator, g.State, g.ProtocolType, map[string]int64{}}
		offsets[id].Fetched.Each(func(o kadm.OffsetResponse) {
			all[id].Committed[fmt.Sprint(o.Topic, "-", o.Partition)] = o.At
		})
	}
	return all, errors.Join(err, offsets.Error())
}
