package cluster

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
)

func TestCommandThatKeepsFailingIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failures := taskhealth.NewTracker()
		r := registered(t, "", Options{Failures: failures})
		term := newControllerTerm(r.loop, r.quorum.Term(), new(sync.WaitGroup))
		propose := func(id uuid.UUID) int {
			term.proposeInTerm(t.Context(), []metadata.Command{metadata.DeleteTopic{ID: id}})
			return len(failures.Failures())
		}
		if propose(uuid.UUID{1}) != 0 {
			t.Error("one failure is reported")
		}
		time.Sleep(taskhealth.FailoverGrace)
		if propose(uuid.UUID{1}) != 1 {
			t.Error("a lasting failure is not reported")
		}
		topics := []controller.NewTopic{newTopic("t")}
		if err := r.CreateTopics(t.Context(), topics, CreateTopicsOptions{})[0].Err; err != nil {
			t.Fatal(err)
		}
		topic, _ := r.Image().Topic("t")
		if propose(topic.ID) != 0 {
			t.Error("the failure outlasts a success")
		}
	})
}
