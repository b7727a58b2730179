package ops

import (
	"cmp"
	"context"
	"errors"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ErrNoBalancer means that the brokers are Apache Kafka.
var ErrNoBalancer = errors.New("the brokers do not support balancing")

// DescribeBalance asks any broker for the status of balancing. Only the controller knows what
// karst.balance=auto is doing: see ClusterBalanceStatus.
func DescribeBalance(ctx context.Context, c Client, q kctlmsg.DescribeBalanceRequest) (kctlmsg.BalanceStatus, error) {
	b, err := c.BrokerSupporting(ctx, kctlmsg.DescribeBalanceKey, ErrNoBalancer)
	if err != nil {
		return kctlmsg.BalanceStatus{}, err
	}
	a, err := kctlmsg.DescribeBalance.Call(ctx, b, q)
	return a, cmp.Or(err, a.Err())
}

// ClusterBalanceStatus asks the controller of a surveyed cluster for the status of balancing. It
// returns the zero value if there is no controller that supports the request, and a
// health.MissingInput if the controller does not respond.
func ClusterBalanceStatus(ctx context.Context, c Client, cluster health.Cluster) (kctlmsg.BalanceStatus, []health.MissingInput) {
	if cluster.Nodes[cluster.Controller].LogBytes == nil || len(cluster.Brokers) < 2 {
		return kctlmsg.BalanceStatus{}, nil
	}
	return ControllerBalanceStatus(ctx, c, cluster.Controller)
}

// ControllerBalanceStatus is ClusterBalanceStatus for a controller that is known to support the
// request.
func ControllerBalanceStatus(ctx context.Context, c Client, controller int32) (kctlmsg.BalanceStatus, []health.MissingInput) {
	// The timeout is doubled because the controller queries other brokers before it responds.
	ctx, cancel := context.WithTimeout(ctx, 2*ResponseTimeout)
	defer cancel()
	a, err := kctlmsg.DescribeBalance.Call(ctx, c.Kafka.Broker(int(controller)), kctlmsg.DescribeBalanceRequest{})
	if err = cmp.Or(err, a.Err()); err != nil {
		return kctlmsg.BalanceStatus{}, []health.MissingInput{DataGapFromError("the balance of the brokers", err)}
	}
	return a, nil
}
