package mirrortest

import (
	"maps"
	"net"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// versions has the requests that a Source supports, with the highest version of each.
var versions = map[kmsg.Key]int16{
	kmsg.ApiVersions: 4, kmsg.Metadata: 12, kmsg.Fetch: 13, kmsg.ListOffsets: 8, kmsg.OffsetForLeaderEpoch: 4,
	kmsg.DescribeConfigs: 4, kmsg.AlterConfigs: 2, kmsg.IncrementalAlterConfigs: 1, kmsg.DescribeLogDirs: 4,
	kmsg.FindCoordinator: 4, kmsg.ListGroups: 4, kmsg.DescribeGroups: 5, kmsg.OffsetFetch: 8,
	kmsg.DescribeACLs: 3, kmsg.DescribeClientQuotas: 1, kmsg.DescribeUserSCRAMCredentials: 0,
}

// handle fills in the response to a request from the state.
func (s *Source) handle(broker int32, req kmsg.Request, resp kmsg.Response) {
	st := &s.state
	switch r := resp.(type) {
	case *kmsg.ApiVersionsResponse:
		for key, highest := range st.Versions {
			r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: highest})
		}
	case *kmsg.MetadataResponse:
		s.metadata(req.(*kmsg.MetadataRequest), r)
	case *kmsg.FetchResponse:
		s.fetch(broker, req.(*kmsg.FetchRequest), r)
	case *kmsg.ListOffsetsResponse:
		st.listOffsets(broker, req.(*kmsg.ListOffsetsRequest), r)
	case *kmsg.OffsetForLeaderEpochResponse:
		st.endsOfEpochs(broker, req.(*kmsg.OffsetForLeaderEpochRequest), r)
	case *kmsg.DescribeConfigsResponse:
		st.describeConfigs(req.(*kmsg.DescribeConfigsRequest), r)
	case *kmsg.AlterConfigsResponse:
		st.replaceConfigs(req.(*kmsg.AlterConfigsRequest), r)
	case *kmsg.IncrementalAlterConfigsResponse:
		st.alterConfigs(req.(*kmsg.IncrementalAlterConfigsRequest), r)
	case *kmsg.DescribeLogDirsResponse:
		r.Dirs = []kmsg.DescribeLogDirsResponseDir{st.logDir(broker)}
	case *kmsg.FindCoordinatorResponse:
		for _, key := range req.(*kmsg.FindCoordinatorRequest).CoordinatorKeys {
			host, port := s.hostPort(0)
			r.Coordinators = append(r.Coordinators,
				kmsg.FindCoordinatorResponseCoordinator{Key: key, Host: host, Port: port})
		}
	case *kmsg.ListGroupsResponse:
		st.listGroups(broker, r)
	case *kmsg.DescribeGroupsResponse:
		st.describeGroups(req.(*kmsg.DescribeGroupsRequest), r)
	case *kmsg.OffsetFetchResponse:
		st.groupOffsets(req.(*kmsg.OffsetFetchRequest), r)
	case *kmsg.DescribeShareGroupOffsetsResponse: // the state has no share groups, so the test uses InterceptResponses
	case *kmsg.DescribeACLsResponse:
		r.Resources = slices.Clone(st.ACLs)
	case *kmsg.DescribeClientQuotasResponse:
		r.Entries = slices.Clone(st.Quotas)
	case *kmsg.DescribeUserSCRAMCredentialsResponse:
		for _, user := range st.Users {
			r.Results = append(r.Results, kmsg.DescribeUserSCRAMCredentialsResponseResult{User: user})
		}
	default:
		s.t.Errorf("the source got a %T, which it does not advertise", req)
	}
}

func (s *Source) hostPort(broker int) (string, int32) {
	addr := s.listeners[broker].Addr().(*net.TCPAddr)
	return addr.IP.String(), int32(addr.Port)
}

func (s *Source) metadata(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	resp.ClusterID, resp.ControllerID = new(s.state.ClusterID), 0
	for i := range s.listeners {
		host, port := s.hostPort(i)
		resp.Brokers = append(resp.Brokers, kmsg.MetadataResponseBroker{NodeID: int32(i), Host: host, Port: port})
	}
	var names []string
	for _, t := range req.Topics {
		names = append(names, *t.Topic)
	}
	if req.Topics == nil {
		names = slices.DeleteFunc(slices.Sorted(maps.Keys(s.state.Topics)), func(name string) bool {
			return s.state.Topics[name].denies(kmsg.ACLOperationDescribe)
		})
	}
	for _, name := range names {
		resp.Topics = append(resp.Topics, s.state.describeTopic(name))
	}
}

func (st *State) describeTopic(name string) kmsg.MetadataResponseTopic {
	t := st.Topics[name]
	switch {
	case t == nil:
		return kmsg.MetadataResponseTopic{Topic: &name, ErrorCode: kerr.UnknownTopicOrPartition.Code}
	case t.denies(kmsg.ACLOperationDescribe):
		return kmsg.MetadataResponseTopic{Topic: &name, ErrorCode: kerr.TopicAuthorizationFailed.Code}
	}
	out := kmsg.MetadataResponseTopic{Topic: &name, TopicID: t.ID, AuthorizedOperations: 1 << kmsg.ACLOperationDescribe}
	for _, op := range []kmsg.ACLOperation{kmsg.ACLOperationRead, kmsg.ACLOperationAlterConfigs} {
		if !t.denies(op) {
			out.AuthorizedOperations |= 1 << op
		}
	}
	for i, p := range t.Partitions {
		out.Partitions = append(out.Partitions,
			kmsg.MetadataResponseTopicPartition{Partition: int32(i), Leader: p.Leader, LeaderEpoch: p.Epoch})
	}
	return out
}

func (st *State) listOffsets(broker int32, req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	const latest = -1
	for _, t := range req.Topics {
		topic := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, q := range t.Partitions {
			p, code := st.leaderPartition(broker, t.Topic, q.Partition, q.CurrentLeaderEpoch)
			out := kmsg.ListOffsetsResponseTopicPartition{Partition: q.Partition, ErrorCode: code, Offset: -1}
			switch {
			case p == nil:
			case q.Timestamp != latest:
				out.Offset = p.Start
			case req.IsolationLevel == 0:
				out.Offset, out.LeaderEpoch = p.End, p.Epoch
			default:
				out.Offset = p.End - p.Unstable
			}
			topic.Partitions = append(topic.Partitions, out)
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

func (st *State) endsOfEpochs(broker int32, req *kmsg.OffsetForLeaderEpochRequest,
	resp *kmsg.OffsetForLeaderEpochResponse,
) {
	for _, t := range req.Topics {
		topic := kmsg.OffsetForLeaderEpochResponseTopic{Topic: t.Topic}
		for _, q := range t.Partitions {
			p, code := st.leaderPartition(broker, t.Topic, q.Partition, q.CurrentLeaderEpoch)
			out := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			out.Partition, out.ErrorCode = q.Partition, code
			if p != nil {
				out.LeaderEpoch, out.EndOffset = p.endOfEpoch(q.LeaderEpoch)
			}
			topic.Partitions = append(topic.Partitions, out)
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

// logDir has the sizes of the partitions that a broker leads.
func (st *State) logDir(broker int32) (dir kmsg.DescribeLogDirsResponseDir) {
	for name, t := range st.Topics {
		topic := kmsg.DescribeLogDirsResponseDirTopic{Topic: name}
		for i, p := range t.Partitions {
			if p.Leader == broker {
				topic.Partitions = append(topic.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{
					Partition: int32(i), Size: int64(len(slices.Concat(p.Batches...))),
				})
			}
		}
		dir.Topics = append(dir.Topics, topic)
	}
	return dir
}

// permitted returns a topic on which an operation is allowed, or else an error code.
func (st *State) permitted(name string, op kmsg.ACLOperation) (*Topic, int16) {
	switch t := st.Topics[name]; {
	case t == nil:
		return nil, kerr.UnknownTopicOrPartition.Code
	case t.denies(op):
		return nil, kerr.TopicAuthorizationFailed.Code
	default:
		return t, 0
	}
}

func (st *State) describeConfigs(req *kmsg.DescribeConfigsRequest, resp *kmsg.DescribeConfigsResponse) {
	for _, r := range req.Resources {
		t, code := st.permitted(r.ResourceName, kmsg.ACLOperationDescribeConfigs)
		out := kmsg.DescribeConfigsResponseResource{
			ResourceType: r.ResourceType, ResourceName: r.ResourceName, ErrorCode: code,
		}
		if t != nil {
			for name, value := range t.Settings {
				out.Configs = append(out.Configs, kmsg.DescribeConfigsResponseResourceConfig{
					Name: name, Value: &value, Source: kmsg.ConfigSourceDynamicTopicConfig,
				})
			}
		}
		resp.Resources = append(resp.Resources, out)
	}
}

func (st *State) replaceConfigs(req *kmsg.AlterConfigsRequest, resp *kmsg.AlterConfigsResponse) {
	for _, r := range req.Resources {
		t, code := st.permitted(r.ResourceName, kmsg.ACLOperationAlterConfigs)
		resp.Resources = append(resp.Resources,
			kmsg.AlterConfigsResponseResource{ResourceName: r.ResourceName, ErrorCode: code})
		if t == nil || req.ValidateOnly {
			continue
		}
		clear(t.Settings)
		for _, c := range r.Configs {
			t.Settings[c.Name] = *c.Value
		}
	}
}

func (st *State) alterConfigs(req *kmsg.IncrementalAlterConfigsRequest, resp *kmsg.IncrementalAlterConfigsResponse) {
	for _, r := range req.Resources {
		t, code := st.permitted(r.ResourceName, kmsg.ACLOperationAlterConfigs)
		resp.Resources = append(resp.Resources,
			kmsg.IncrementalAlterConfigsResponseResource{ResourceName: r.ResourceName, ErrorCode: code})
		if t == nil || req.ValidateOnly {
			continue
		}
		for _, c := range r.Configs {
			if c.Op == kmsg.IncrementalAlterConfigOpDelete {
				delete(t.Settings, c.Name)
			} else {
				t.Settings[c.Name] = *c.Value
			}
		}
	}
}

func (g *Group) state() string {
	if g.Subscription == nil {
		return "Empty"
	}
	return "Stable"
}

func (st *State) listGroups(broker int32, resp *kmsg.ListGroupsResponse) {
	if broker != 0 {
		return
	}
	for id, g := range st.Groups {
		resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{Group: id, GroupState: g.state()})
	}
}

func (st *State) describeGroups(req *kmsg.DescribeGroupsRequest, resp *kmsg.DescribeGroupsResponse) {
	for _, id := range req.Groups {
		out := kmsg.DescribeGroupsResponseGroup{Group: id, State: "Dead", ProtocolType: "consumer"}
		if g := st.Groups[id]; g != nil {
			out.State = g.state()
			if g.Subscription != nil {
				out.Members = []kmsg.DescribeGroupsResponseGroupMember{{
					MemberID: "member", ProtocolMetadata: (&kmsg.ConsumerMemberMetadata{Topics: g.Subscription}).AppendTo(nil),
				}}
			}
		}
		resp.Groups = append(resp.Groups, out)
	}
}

func (st *State) groupOffsets(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse) {
	for _, asked := range req.Groups {
		out := kmsg.OffsetFetchResponseGroup{Group: asked.Group}
		switch g := st.Groups[asked.Group]; {
		case g == nil:
		case g.Err != nil:
			out.ErrorCode = g.Err.Code
		default:
			for topic, offset := range g.Offsets {
				out.Topics = append(out.Topics, kmsg.OffsetFetchResponseGroupTopic{
					Topic:      topic,
					Partitions: []kmsg.OffsetFetchResponseGroupTopicPartition{{Offset: offset, LeaderEpoch: -1}},
				})
			}
		}
		resp.Groups = append(resp.Groups, out)
	}
}
