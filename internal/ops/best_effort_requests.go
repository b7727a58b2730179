package ops

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// BestEffortRequestor returns a requestor for data that an operation can do without, such as the
// sizes in a list of topics. It first fetches the user's authorized operations (KIP-430), and fails
// a forbidden request without sending it. The audit log thus contains only denials of what the user
// has actually attempted. A flag in the request would save the round trip, but any client could use
// it to hide its denials.
//
// It supports DescribeConfigs, DescribeClientQuotas, and all requests that require Describe on the
// cluster, or required it in the previous release.
func BestEffortRequestor(to kmsg.Requestor) kmsg.Requestor { return optional{to} }

// BestEffort returns a client that sends its queries through BestEffortRequestor. It is for a
// caller that can do without the result of an operation which other callers need.
func (c Client) BestEffort() Client {
	c.optional = true
	return c
}

// RequestorFor returns BestEffortRequestor(to) if c comes from BestEffort, and otherwise to itself.
func (c Client) RequestorFor(to kmsg.Requestor) kmsg.Requestor {
	if c.optional {
		return BestEffortRequestor(to)
	}
	return to
}

type optional struct{ to kmsg.Requestor }

// Request implements kmsg.Requestor.
func (o optional) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if configs, ok := req.(*kmsg.DescribeConfigsRequest); ok {
		return o.describeConfigs(ctx, *configs)
	}
	op := acl.Describe
	if _, ok := req.(*kmsg.DescribeClientQuotasRequest); ok {
		op = acl.DescribeConfigs
	}
	if ForbiddenResources(ctx, o.to, op, acl.Cluster, acl.ClusterResourceName)[acl.ClusterResourceName] && o.needsCluster(ctx, req.Key()) {
		return nil, MissingPermissionError(op, acl.Cluster)
	}
	return o.to.Request(ctx, req)
}

// needsCluster reports whether the broker requires a permission on the cluster for a request. Some
// requests require one only in 0.8.0, which does not support DescribeTopics. For those, o.to must
// be a valid argument of apiKeys.
func (o optional) needsCluster(ctx context.Context, key int16) bool {
	switch key {
	case kctlmsg.DescribeGroups.Key(), kctlmsg.GroupLags.Key(), kctlmsg.DescribeProducerStats.Key():
		keys, _ := apiKeys(ctx, o.to) // after an error, the request itself reports the cause
		return slices.Contains(keys, key) && !slices.Contains(keys, kctlmsg.DescribeTopics.Key())
	}
	return true
}

// describeConfigs requests the permitted resources, and adds the authorization errors that a broker
// would return for the others.
func (o optional) describeConfigs(ctx context.Context, req kmsg.DescribeConfigsRequest) (kmsg.Response, error) {
	names, forbidden := map[acl.ResourceType][]string{}, map[acl.ResourceType]map[string]bool{}
	for _, r := range req.Resources {
		t, name, _ := aclResourceOfConfig(r)
		names[t] = append(names[t], name)
	}
	for t := range names {
		forbidden[t] = ForbiddenResources(ctx, o.to, acl.DescribeConfigs, t, names[t]...)
	}
	var denied []kmsg.DescribeConfigsResponseResource
	req.Resources = slices.DeleteFunc(slices.Clone(req.Resources), func(r kmsg.DescribeConfigsRequestResource) bool {
		t, name, code := aclResourceOfConfig(r)
		if forbidden[t][name] {
			denied = append(denied, kmsg.DescribeConfigsResponseResource{
				ErrorCode: code, ResourceType: r.ResourceType, ResourceName: r.ResourceName,
			})
		}
		return forbidden[t][name]
	})
	if len(req.Resources) == 0 && len(denied) > 0 {
		return &kmsg.DescribeConfigsResponse{Resources: denied}, nil
	}
	resp, err := req.RequestWith(ctx, o.to)
	if err != nil {
		return nil, err
	}
	resp.Resources = append(resp.Resources, denied...)
	return resp, nil
}

// aclResourceOfConfig returns the ACL resource that protects a config resource, and the error code
// for a denial.
func aclResourceOfConfig(r kmsg.DescribeConfigsRequestResource) (_ acl.ResourceType, name string, code int16) {
	switch r.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		return acl.Topic, r.ResourceName, kerr.TopicAuthorizationFailed.Code
	case kmsg.ConfigResourceTypeGroupConfig:
		return acl.Group, r.ResourceName, kerr.GroupAuthorizationFailed.Code
	}
	return acl.Cluster, acl.ClusterResourceName, kerr.ClusterAuthorizationFailed.Code
}

// ForbiddenResources returns the resources on which the user is known not to have a permission. It
// can check the cluster, and topics or groups that the user may describe. If the broker does not
// report the authorized operations, nothing counts as forbidden. Without Describe on the cluster,
// brokers report no other permission on the cluster either.
func ForbiddenResources(ctx context.Context, to kmsg.Requestor, op acl.Operation, t acl.ResourceType, names ...string,
) map[string]bool {
	forbidden := map[string]bool{}
	note := func(name string, operations int32) {
		reported := operations > 0 || operations == 0 && t == acl.Cluster
		forbidden[name] = reported && operations&(1<<op) == 0
	}
	switch {
	case len(names) == 0:
	case t == acl.Topic:
		req := MetadataRequest(names)
		req.IncludeTopicAuthorizedOperations = true
		if resp, err := req.RequestWith(ctx, ChunkingRequestor(to)); err == nil {
			for _, topic := range resp.Topics {
				if topic.Topic != nil {
					note(*topic.Topic, topic.AuthorizedOperations)
				}
			}
		}
	case t == acl.Group:
		req := kmsg.DescribeGroupsRequest{Groups: names, IncludeAuthorizedOperations: true}
		if resp, err := req.RequestWith(ctx, ChunkingRequestor(to)); err == nil {
			for _, g := range resp.Groups {
				note(g.Group, g.AuthorizedOperations)
			}
		}
	default:
		req := kmsg.NewPtrDescribeClusterRequest()
		req.IncludeClusterAuthorizedOperations = true
		if resp, err := req.RequestWith(ctx, to); err == nil && resp.ErrorCode == 0 {
			note(acl.ClusterResourceName, resp.ClusterAuthorizedOperations)
		}
	}
	return forbidden
}

// MissingPermissionError is the error for a resource that ForbiddenResources has returned.
func MissingPermissionError(op acl.Operation, t acl.ResourceType) error {
	code, resource := kerr.ClusterAuthorizationFailed, "cluster"
	switch t {
	case acl.Topic:
		code, resource = kerr.TopicAuthorizationFailed, "topic"
	case acl.Group:
		code, resource = kerr.GroupAuthorizationFailed, "group"
	}
	return operr.WithMessage(code, "this requires the "+op.String()+" permission on the "+resource)
}

// DropHiddenGroups removes the groups that the user is known not to be allowed to describe, and
// returns their names. A user with Describe on the cluster can list all groups. Querying such a
// group would already be logged as a denial, so the function evaluates the ACLs instead, which that
// user may read.
func (c Client) DropHiddenGroups(ctx context.Context, listed kadm.ListedGroups) (hidden []string) {
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	me := c.CallerIdentity(ctx)
	if me == nil || me.SuperUser {
		return nil
	}
	all, err := c.ACLs(ctx)
	if err != nil {
		return nil
	}
	set := new(acl.Set).With(all.Select(func(b acl.Binding) bool { return b.Type == acl.Group })...)
	policy := acl.Policy{AllowIfNoACL: me.AllowIfNoACL}
	q := acl.Request{Principal: me.Principal, Groups: me.Groups, Host: me.Host, Operation: acl.Describe, Type: acl.Group}
	for _, q.Name = range listed.Groups() {
		if !policy.Decide(set, q).Allowed {
			hidden = append(hidden, q.Name)
			delete(listed, q.Name)
		}
	}
	return hidden
}
