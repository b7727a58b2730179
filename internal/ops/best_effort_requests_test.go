package ops

import (
	"context"
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// brokerWithPermissions is a fake broker that reports these authorized operations on the cluster.
type brokerWithPermissions int32

func (p brokerWithPermissions) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	if _, ok := req.(*kmsg.DescribeClusterRequest); ok {
		return &kmsg.DescribeClusterResponse{ClusterAuthorizedOperations: int32(p)}, nil
	}
	return req.ResponseKind(), nil
}

func TestOptionalRequestIsSentUnlessForbidden(t *testing.T) {
	for broker, forbidden := range map[brokerWithPermissions]bool{0: true, 1 << acl.Describe: false, math.MinInt32: false} {
		_, err := kmsg.NewPtrDescribeLogDirsRequest().RequestWith(t.Context(), BestEffortRequestor(broker))
		if operr.IsDenied(err) != forbidden {
			t.Errorf("with the operations %b: %v", broker, err)
		}
	}
}

// brokerWithAPIs is a fake broker that supports these API keys, and grants nothing on the cluster.
type brokerWithAPIs []int16

func (s brokerWithAPIs) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if _, ok := req.(*kmsg.ApiVersionsRequest); !ok {
		return brokerWithPermissions(0).Request(ctx, req)
	}
	resp := &kmsg.ApiVersionsResponse{}
	for _, key := range s {
		resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key})
	}
	return resp, nil
}

// A broker of 0.8.0 would deny the request, and write that to its audit log.
func TestGroupReportNeedsTheClusterPermissionOnlyOnOlderBrokers(t *testing.T) {
	older := brokerWithAPIs{kctlmsg.GroupLags.Key()}
	if _, err := kctlmsg.GroupLags.Call(t.Context(), BestEffortRequestor(older), kctlmsg.GroupLagsRequest{}); !operr.IsDenied(err) {
		t.Errorf("an older broker: %v", err)
	}
	current := append(older, kctlmsg.DescribeTopics.Key())
	if _, err := kctlmsg.GroupLags.Call(t.Context(), BestEffortRequestor(current), kctlmsg.GroupLagsRequest{}); err != nil {
		t.Errorf("a current broker: %v", err)
	}
}
