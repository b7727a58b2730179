package taskfailures

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
)

func receiverIsDown(s *testCluster) {
	var isUp, hasMessage atomic.Bool
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if isUp.Load() {
			hasMessage.Store(true)
		} else {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	s.Cleanup(receiver.Close)
	s.start(1, "karst.notify.url="+receiver.URL, "karst.notify.after.ms=0", "karst.findings.interval.ms=500")
	s.createTopic("t")
	s.breakDiskIf(func(op vfs.Op) bool { return strings.Contains(op.Path, "findings.json") })
	s.MustKctl("config", "set", "topic", "t", "unclean.leader.election.enable=true")
	s.awaitFailure("karst.notify.url: the endpoint returned 503", working)
	s.produce("t", "a")
	isUp.Store(true)
	testkit.Eventually(s.T, "the message, although it cannot be stored", hasMessage.Load)
	s.repairDisk()
	s.awaitRecovery()
}
