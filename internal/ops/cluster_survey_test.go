package ops

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Broker 2 is suspended: it accepts connections, but never responds.
func TestSurveyDoesNotWaitForAFencedBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sv := &survey{asked: []string{"a", "b"}, responses: make(chan surveyResponse, 1), pending: 2}
		sv.responses <- surveyResponse{node: kctlmsg.Node{ID: 1}, cluster: kctlmsg.Cluster{
			ClusterID: "c", Controller: 1, Brokers: []kctlmsg.Broker{{ID: 1, Addr: "a", State: "alive"}, {ID: 2, Addr: "b", State: "fenced"}},
		}}
		timeout := time.AfterFunc(ResponseTimeout, func() { sv.responses <- surveyResponse{err: context.DeadlineExceeded} })
		if err := sv.collectResponses(t.Context()); err != nil || !timeout.Stop() || sv.sn.CountBrokersInState("dead") != 1 {
			t.Errorf("waited for the timeout, or: %v, %+v", err, sv.sn.RegisteredBrokers())
		}
	})
}

// The second seed responds first, with the same broker id and a higher term.
func TestSurveyDescribesTheClusterOfTheFirstSeed(t *testing.T) {
	sv := &survey{asked: []string{"a", "b"}}
	for _, a := range []surveyResponse{
		{from: target{addr: "b"}, node: kctlmsg.Node{ID: 1, Version: "b"}, cluster: kctlmsg.Cluster{ClusterID: "B", Term: 9}},
		{from: target{addr: "a"}, node: kctlmsg.Node{ID: 1, Version: "a"}, cluster: kctlmsg.Cluster{ClusterID: "A"}},
	} {
		if err := sv.addResponse(t.Context(), a); err != nil {
			t.Fatal(err)
		}
	}
	want := health.ClusterIDMismatch{{Addr: "a", ClusterID: "A"}, {Addr: "b", ClusterID: "B"}}
	if sv.sn.ClusterID != "A" || sv.sn.Nodes[1].Version != "a" || !slices.Equal(sv.sn.Split, want) {
		t.Errorf("%+v", sv.sn)
	}
}
