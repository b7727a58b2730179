package process

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

const promptRetention = "log.retention.check.interval.ms=50"

func (s testCluster) writeAged(topic string, age time.Duration) {
	s.t.Helper()
	r := &kgo.Record{Topic: topic, Value: []byte("old"), Timestamp: time.Now().Add(-age)}
	if err := s.client().ProduceSync(s.t.Context(), r).FirstErr(); err != nil {
		s.t.Fatal(err)
	}
}

// awaitRetention waits until retention has looked at all topics: it has emptied a new one twice.
func (s testCluster) awaitRetention(topic string) {
	s.t.Helper()
	s.topic(topic, 1, "retention.ms=1")
	admin := kadm.NewClient(s.client())
	for offset := range int64(2) {
		s.writeAged(topic, time.Hour)
		testkit.Eventually(s.t, "retention runs", func() bool {
			starts, _ := admin.ListStartOffsets(s.t.Context(), topic) // an error leaves none
			start, _ := starts.Lookup(topic, 0)
			return start.Offset > offset
		})
	}
}

func TestPreviousReleaseObeysTheGuardsOfAMirrorTopic(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	main, standby := startMirrorClusters(t, 1, 1, proc.Options{Settings: []string{
		promptRetention, "log.initial.task.delay.ms=0", "mirror.metadata.refresh.interval.ms=100",
	}})
	main.MustKctl("config", "set", "broker", "default", "log.retention.ms=-1")
	for _, topic := range []string{"earlier", "later"} {
		main.topic(topic, 1)
		main.writeAged(topic, 30*24*time.Hour)
	}
	standby.restartAs(released, func() {})
	standby.mirror(0, "create", "main", "--from", main.address(), "--topics", "earlier")
	standby.restartAs(proc.Binary(t), func() {})
	standby.mirror(0, "alter", "main", "-c", "topics.include=earlier,later")
	standby.awaitEqual("main")
	main.MustKctl("topic", "alter", "later", "-c", "retention.ms=12345678")
	isPending := func() bool { return strings.Contains(standby.mirror(0, "status", "main", "-o", "json"), "12345678") }
	testkit.Eventually(t, "the shorter retention is pending", isPending)

	main.Broker(1).Stop() // otherwise the release could read the values again
	goBack := func(probe string) {
		standby.restartAs(released, func() { standby.awaitRetention(probe) })
		standby.requireValues("earlier", "old")
		standby.requireValues("later", "old")
		standby.restartAs(proc.Binary(t), func() {})
	}
	goBack("pending")
	e2ekit.RequireText(t, standby.mirror(0, "failover", "main", "--yes"), "topic later keeps retention.ms=-1")
	goBack("ended")
	standby.requireOutput("config get topic earlier segment.ms", 0, "default")
	standby.requireOutput("config get topic later segment.ms", 0, "default")

	main.awaitAllUp()
	main.mirror(0, "create", "standby", "--from", standby.address(), "--topics", "earlier,later")
	main.requireOutput("config get topic later retention.ms", 0, "12345678")
	main.mirror(0, "cutover", "standby", "--topics", "earlier")
	main.requireOutput("config get topic earlier segment.ms", 0, "default")
}

func TestPreviousReleaseObeysTheRetentionOfARestore(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	s := testCluster{t: t, Cluster: proc.NewCluster(t, 1, promptRetention, "log.initial.task.delay.ms=0",
		"karst.store=file://"+t.TempDir(), "karst.backup=true", "karst.backup.interval.ms=0")}
	s.awaitAllUp()
	s.MustKctl("config", "set", "broker", "default", "log.retention.ms=60d")
	s.topic("t", 1)
	s.writeAged("t", 30*24*time.Hour)
	testkit.Eventually(t, "a backup is made", func() bool {
		_, _, status := s.Kctl("backup", "create")
		return status == 0
	})
	s.MustKctl("config", "unset", "broker", "default", "log.retention.ms")
	s.MustKctl("backup", "restore", "--topic", "t", "--as", "restored")
	s.restartAs(released, func() { s.awaitRetention("probe") })
	s.requireValues("restored", "old")
	s.MustKctl("topic", "alter", "restored", "-c", "segment.ms=1h")
	s.restartAs(proc.Binary(t), func() {})
	s.ApplyDoctorFix("retention-raised")
	s.requireOutput("config get topic restored retention.ms", 0, "5184000000")
}
