package ops

import (
	"context"
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/security/acl"
)

// permitting is a broker that shows these authorized operations on the cluster.
type permitting int32

func (p permitting) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	if _, ok := req.(*kmsg.DescribeClusterRequest); ok {
		return &kmsg.DescribeClusterResponse{ClusterAuthorizedOperations: int32(p)}, nil
	}
	return req.ResponseKind(), nil
}

func TestOptionalQuestionIsAskedUnlessForbidden(t *testing.T) {
	for broker, forbidden := range map[permitting]bool{0: true, 1 << acl.Describe: false, math.MinInt32: false} {
		_, err := kmsg.NewPtrDescribeLogDirsRequest().RequestWith(t.Context(), Optional(broker))
		if fault.IsDenied(err) != forbidden {
			t.Errorf("with the operations %b: %v", broker, err)
		}
	}
}
