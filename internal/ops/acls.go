package ops

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
)

// ACLs is a set of bindings. Unlike acl.Set it holds whatever a cluster reports, also types that only a newer Kafka knows.
type ACLs map[acl.Binding]bool

// Sorted returns the bindings ordered by resource, then by principal.
func (a ACLs) Sorted() []acl.Binding {
	return slices.SortedFunc(maps.Keys(a), func(x, y acl.Binding) int {
		return cmp.Or(cmp.Compare(x.Type, y.Type), cmp.Compare(x.Name, y.Name), cmp.Compare(x.Pattern, y.Pattern),
			cmp.Compare(x.Principal, y.Principal), cmp.Compare(x.Host, y.Host), cmp.Compare(x.Operation, y.Operation),
			cmp.Compare(x.Permission, y.Permission))
	})
}

// Select returns the sorted bindings for which keep is true.
func (a ACLs) Select(keep func(acl.Binding) bool) []acl.Binding {
	return slices.DeleteFunc(a.Sorted(), func(b acl.Binding) bool { return !keep(b) })
}

// SelectForDeletion is Select for a deletion. It returns an error if no binding matches.
func (a ACLs) SelectForDeletion(chosen func(acl.Binding) bool) ([]acl.Binding, error) {
	if found := a.Select(chosen); len(found) > 0 {
		return found, nil
	}
	return nil, &operr.Error{
		Kind: operr.KindNotFound, Text: "no ACL matches",
		Advice: "`kctl acl list` shows the existing ACLs",
	}
}

// aclsPerRequest stays below Kafka's limit of 10,000 changes in one request.
const aclsPerRequest = 1000

// ACLs returns all ACLs of the cluster.
func (c Client) ACLs(ctx context.Context) (ACLs, error) {
	return describeACLs(ctx, c.RequestorFor(c.Kafka))
}

func describeACLs(ctx context.Context, from kmsg.Requestor) (ACLs, error) {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	resp, err := req.RequestWith(ctx, from)
	if err != nil {
		return nil, err
	}
	all := ACLs{}
	for _, r := range resp.Resources {
		for _, e := range r.ACLs {
			b := acl.Binding{
				Type: acl.ResourceType(r.ResourceType), Name: r.ResourceName, Pattern: acl.PatternType(r.ResourcePatternType),
				Principal: e.Principal, Host: e.Host, Operation: acl.Operation(e.Operation), Permission: acl.Permission(e.PermissionType),
			}
			all[b] = true
		}
	}
	return all, operr.FromCode(resp.ErrorCode, resp.ErrorMessage)
}

// CreateACLs adds bindings and returns the outcome of each.
func (c Client) CreateACLs(ctx context.Context, bindings []acl.Binding) []error {
	return sendACLsInChunks(bindings, func(chunk []acl.Binding) (outcomes []error, err error) {
		req := kmsg.NewPtrCreateACLsRequest()
		for _, b := range chunk {
			req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
				ResourceType: kmsg.ACLResourceType(b.Type), ResourceName: b.Name,
				ResourcePatternType: kmsg.ACLResourcePatternType(b.Pattern), Principal: b.Principal, Host: b.Host,
				Operation: kmsg.ACLOperation(b.Operation), PermissionType: kmsg.ACLPermissionType(b.Permission),
			})
		}
		resp, err := req.RequestWith(ctx, c.Kafka)
		if err != nil {
			return nil, err
		}
		for _, r := range resp.Results {
			outcomes = append(outcomes, operr.FromCode(r.ErrorCode, r.ErrorMessage))
		}
		return outcomes, nil
	})
}

// DeleteACLs removes exactly the given bindings and returns the outcome of each.
// One that does not exist counts as removed.
func (c Client) DeleteACLs(ctx context.Context, bindings []acl.Binding) []error {
	return sendACLsInChunks(bindings, func(chunk []acl.Binding) (outcomes []error, err error) {
		req := kmsg.NewPtrDeleteACLsRequest()
		for _, b := range chunk {
			req.Filters = append(req.Filters, kmsg.DeleteACLsRequestFilter{
				ResourceType: kmsg.ACLResourceType(b.Type), ResourceName: &b.Name,
				ResourcePatternType: kmsg.ACLResourcePatternType(b.Pattern), Principal: &b.Principal, Host: &b.Host,
				Operation: kmsg.ACLOperation(b.Operation), PermissionType: kmsg.ACLPermissionType(b.Permission),
			})
		}
		resp, err := req.RequestWith(ctx, c.Kafka)
		if err != nil {
			return nil, err
		}
		for _, r := range resp.Results {
			outcome := operr.FromCode(r.ErrorCode, r.ErrorMessage)
			for _, m := range r.MatchingACLs {
				outcome = cmp.Or(outcome, operr.FromCode(m.ErrorCode, m.ErrorMessage))
			}
			outcomes = append(outcomes, outcome)
		}
		return outcomes, nil
	})
}

// sendACLsInChunks returns one outcome per binding. A failed request fails all of its bindings.
func sendACLsInChunks(bindings []acl.Binding, send func([]acl.Binding) ([]error, error)) (all []error) {
	for chunk := range slices.Chunk(bindings, aclsPerRequest) {
		outcomes, err := send(chunk)
		if len(outcomes) != len(chunk) {
			outcomes = slices.Repeat([]error{cmp.Or(err, operr.ErrMissingFromResponse)}, len(chunk))
		}
		all = append(all, outcomes...)
	}
	return all
}

// WaitForACLs waits until the bindings are present, or absent, on every broker.
func (c Client) WaitForACLs(ctx context.Context, bindings []acl.Binding, present bool) error {
	return c.waitWhileAllowed(ctx, "the ACL change", func(b *kgo.Broker) (bool, error) {
		have, err := describeACLs(ctx, b)
		return !slices.ContainsFunc(bindings, func(x acl.Binding) bool { return have[x] != present }), err
	})
}

// ACLChange creates or deletes bindings. It copies the outcome of each to outcomes, which may be
// nil. newUsers are as for WarnOfNewACLs.
func (c Client) ACLChange(bindings []acl.Binding, create bool, outcomes []error, newUsers ...string) Change {
	send := c.CreateACLs
	var warn ChangeStep = func(ctx context.Context) error {
		if create {
			c.WarnOfNewACLs(ctx, bindings, newUsers...)
		} else {
			c.WarnOfRemainingPermissions(ctx, bindings)
		}
		return nil
	}
	var losses []string
	if !create {
		send = c.DeleteACLs
		for _, b := range bindings {
			line := "the ACL " + b.String() + " will be removed"
			if b.Permission == acl.Deny {
				line += ", which widens access"
			}
			losses = append(losses, line)
		}
	}
	var accepted []acl.Binding
	return Change{
		Losses: KnownLosses(losses...), ApprovalWord: "delete", DryRun: warn,
		Apply: warn.Then(func(ctx context.Context) error {
			errs := send(ctx, bindings)
			copy(outcomes, errs)
			for i, err := range errs {
				if err == nil {
					accepted = append(accepted, bindings[i])
				}
			}
			return PartialFailure(len(accepted), cmp.Or(errs...))
		}),
		Confirm: func(ctx context.Context) error { return c.WaitForACLs(ctx, accepted, create) },
	}
}

// Permissions lists the permitted operations by resource type.
type Permissions map[acl.ResourceType][]acl.Operation

// Roles are predefined sets of permissions. The producer and consumer roles match those of
// kafka-acls.
var Roles = map[string]Permissions{
	"producer": {acl.Topic: {acl.Write, acl.Describe, acl.Create}, acl.TransactionalID: {acl.Write, acl.Describe}},
	"consumer": {acl.Topic: {acl.Read, acl.Describe}, acl.Group: {acl.Read}},
	"admin": {
		acl.Topic: {acl.All}, acl.Group: {acl.All}, acl.Cluster: {acl.All}, acl.TransactionalID: {acl.All},
		acl.DelegationToken: {acl.All}, acl.User: {acl.All},
	},
}
