package clustercmd

import (
	"context"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/brokerops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestRejectionIsClassifiedByErrorCode(t *testing.T) {
	f := kctlmsg.Failure{Code: 42, Reason: "other words"}
	if status, _ := exit.Classify(brokerops.ResponseError(nil, f)); status != exit.PreconditionFailed {
		t.Errorf("%+v: status %d", f, status)
	}
}

func TestChangeWaitsForAnElectionOnlyIfAMajorityResponds(t *testing.T) {
	await := func(responding map[int32]kctlmsg.Node) error {
		sn := health.Cluster{Nodes: responding}
		sn.Servers = []kctlmsg.RaftServer{{Broker: 1, Voter: true}, {Broker: 2, Voter: true}, {Broker: 3, Voter: true}}
		controllers := []int32{-1, 2}
		_, err := awaitController(t.Context(), nil, func(context.Context, *admin.Client) (health.Cluster, error) {
			sn.Controller, controllers = controllers[0], controllers[1:]
			return sn, nil
		})
		return err
	}
	if err := await(map[int32]kctlmsg.Node{1: {}, 2: {}}); err != nil {
		t.Errorf("with two of three voters: %v", err)
	}
	if status, _ := exit.Classify(await(map[int32]kctlmsg.Node{1: {}})); status != exit.PreconditionFailed {
		t.Errorf("with one of three voters: status %d", status)
	}
}

func TestDrainingBrokersAreNotReportedAsMissing(t *testing.T) {
	sn := health.Cluster{
		Nodes:   map[int32]kctlmsg.Node{1: {}, 2: {}},
		Brokers: []kctlmsg.Broker{{ID: 1, State: "draining"}, {ID: 2, State: "draining"}},
	}
	for least, missing := range map[int]bool{1: false, 2: false, 3: true} {
		reasons := healthReasons(sn, least)
		f := reasons[len(reasons)-1]
		if !strings.Contains(f.Evidence, "2 draining") || !strings.Contains(f.Fix, "drain 1 --undo") ||
			strings.Contains(f.Fix, "missing") != missing {
			t.Errorf("--brokers %d: %s; %s", least, f.Evidence, f.Fix)
		}
	}
}
