package sourcecluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// SecurityRules are all ACLs or all quotas of the source. A source that cannot list them, or that
// has no authorizer, gives the reason kerr.UnsupportedVersion or kerr.SecurityDisabled.
type SecurityRules = mirror.Fact[[]metadata.SecurityRecord]

// ACLs reads the source's ACLs.
func ACLs(ctx context.Context, source *kgo.Client) SecurityRules { return aclsNamed(ctx, source, nil) }

func aclsNamed(ctx context.Context, source *kgo.Client, name *string) SecurityRules {
	resp, err := requestIfSupported[*kmsg.DescribeACLsResponse](ctx, source, &kmsg.DescribeACLsRequest{
		ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny, ResourceName: name,
	})
	if err != nil {
		return mirror.Unknown[[]metadata.SecurityRecord](err)
	}
	var acls []metadata.SecurityRecord
	for _, res := range resp.Resources {
		for _, a := range res.ACLs {
			acls = append(acls, metadata.ACL{
				Type: acl.ResourceType(res.ResourceType), Name: res.ResourceName,
				Pattern: acl.PatternType(res.ResourcePatternType), Principal: a.Principal, Host: a.Host,
				Operation: acl.Operation(a.Operation), Permission: acl.Permission(a.PermissionType),
			})
		}
	}
	return factOf(acls, resp.ErrorCode)
}

// ReadAuthorizerSettings reads mirror.ObservedAccess.Settings from one of the source's brokers. It
// returns no settings if the source denies the request.
func ReadAuthorizerSettings(ctx context.Context, source *kgo.Client, broker int32) (map[string]string, error) {
	resp, err := (&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: strconv.Itoa(int(broker)),
		ConfigNames: []string{mirror.AuthorizerSetting, mirror.AllowIfNoACLSetting},
	}}}).RequestWith(ctx, source)
	if err != nil {
		return nil, fmt.Errorf("failed to read the source's authorizer settings: %w", err)
	}
	shown := map[string]string{}
	for _, r := range resp.Resources {
		for _, c := range r.Configs {
			shown[c.Name] = *cmp.Or(c.Value, new(""))
		}
	}
	return shown, nil
}

// TransactionalIDs returns the ids that the mirror's user may describe, sorted. It returns none if
// the source does not support the request or denies it.
func TransactionalIDs(ctx context.Context, source *kgo.Client) (ids []string, failure error) {
	if versions, err := ReadAPIVersions(ctx, source); !versions.Supports(kmsg.ListTransactions) {
		return nil, err
	}
	for _, shard := range source.RequestSharded(ctx, kmsg.NewPtrListTransactionsRequest()) {
		err := shard.Err
		if resp, ok := shard.Resp.(*kmsg.ListTransactionsResponse); ok {
			err = cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode))
			for _, t := range resp.TransactionStates {
				ids = append(ids, t.TransactionalID)
			}
		}
		if !errors.Is(err, kerr.ClusterAuthorizationFailed) && !errors.Is(err, kerr.TransactionalIDAuthorizationFailed) {
			failure = cmp.Or(failure, err)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), failure
}

// Quotas reads the source's quotas. skipped has a sentence for each entity that Karst cannot have.
func Quotas(ctx context.Context, source *kgo.Client) (_ SecurityRules, skipped []string) {
	resp, err := requestIfSupported[*kmsg.DescribeClientQuotasResponse](ctx, source, &kmsg.DescribeClientQuotasRequest{})
	if err != nil {
		return mirror.Unknown[[]metadata.SecurityRecord](err), nil
	}
	var quotas []metadata.SecurityRecord
	for _, e := range resp.Entries {
		var parts []quota.Part
		for _, p := range e.Entity {
			parts = append(parts, quota.Part{Type: p.Type, Name: p.Name})
		}
		entity, err := quota.NewEntity(parts)
		if err != nil {
			skipped = append(skipped,
				fmt.Sprintf("The quotas of %.200s are not copied: %s.", quota.FormatEntity(parts), err))
			continue
		}
		for _, v := range e.Values {
			quotas = append(quotas, metadata.Quota{Entity: entity, Key: v.Key, Value: v.Value})
		}
	}
	return factOf(quotas, resp.ErrorCode), skipped
}

// SCRAMUsers lists the source's SCRAM users. If Kafka denies a request that has a null list of
// users, it never responds, and the connection hangs. The request therefore has an empty list,
// which also means all users, and is sent only after another request has confirmed the Describe
// permission on the cluster.
func SCRAMUsers(ctx context.Context, source *kgo.Client) mirror.Fact[[]string] {
	err := aclsNamed(ctx, source, new(acl.ClusterResourceName)).Err()
	if err != nil && !errors.Is(err, kerr.SecurityDisabled) {
		return mirror.Unknown[[]string](err)
	}
	resp, err := requestIfSupported[*kmsg.DescribeUserSCRAMCredentialsResponse](ctx, source,
		&kmsg.DescribeUserSCRAMCredentialsRequest{Users: []kmsg.DescribeUserSCRAMCredentialsRequestUser{}})
	if err != nil {
		return mirror.Unknown[[]string](err)
	}
	var users []string
	for _, u := range resp.Results {
		users = append(users, u.User)
	}
	return factOf(users, resp.ErrorCode)
}

// ReadOrigins asks the source what it has copied from this cluster. If the source does not support
// the request or denies it, the result is not Known, and there is no error. An error means that
// another attempt may succeed. Karst advertises the request only to a client whose software name is
// kctl.
func ReadOrigins(ctx context.Context, source *kgo.Client, q kctlmsg.MirrorOriginsRequest) (mirror.Origins, error) {
	if versions, err := ReadAPIVersions(ctx, source); !versions.Supports(kctlmsg.MirrorOriginsKey) {
		return mirror.Origins{}, err
	}
	resp, err := kctlmsg.MirrorOrigins.Call(ctx, source, q)
	if errors.As(err, new(*kctlmsg.DeniedError)) {
		return mirror.Origins{}, nil
	}
	if err = errors.Join(err, resp.Err()); err != nil {
		return mirror.Origins{}, fmt.Errorf("cannot determine which topics the source mirrors from this "+
			"cluster: %w", err)
	}
	return mirror.DecodeOrigins(resp), nil
}
