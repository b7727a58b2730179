package ops

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/private"
)

// Broker 2 is suspended: it neither answers nor refuses.
func TestSurveyDoesNotWaitForAFencedBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sv := &survey{sn: health.Cluster{Nodes: map[int32]private.Node{}}, asked: []string{"a", "b"}, answers: make(chan surveyAnswer, 1), pending: 2}
		sv.answers <- surveyAnswer{node: private.Node{ID: 1}, cluster: private.Cluster{
			ClusterID: "c", Controller: 1, Brokers: []private.Broker{{ID: 1, Addr: "a", State: "alive"}, {ID: 2, Addr: "b", State: "fenced"}},
		}}
		timeout := time.AfterFunc(ResponseTimeout, func() { sv.answers <- surveyAnswer{err: context.DeadlineExceeded} })
		if err := sv.collect(t.Context()); err != nil || !timeout.Stop() || sv.sn.Count("dead") != 1 {
			t.Errorf("waited for the timeout, or: %v, %+v", err, sv.sn.Members())
		}
	})
}
