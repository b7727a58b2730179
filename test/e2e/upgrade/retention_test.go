package upgrade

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

func writeAged(s e2ekit.ClusterDriver, topic string, age time.Duration) {
	s.T.Helper()
	r := &kgo.Record{Topic: topic, Value: []byte("old"), Timestamp: time.Now().Add(-age)}
	if err := s.Client().ProduceSync(s.T.Context(), r).FirstErr(); err != nil {
		s.T.Fatal(err)
	}
}

// awaitRetention waits until retention has looked at all topics: it has emptied a new one twice.
func awaitRetention(s e2ekit.ClusterDriver, topic string) {
	s.T.Helper()
	s.CreateTopic(topic, 1, "retention.ms=1")
	admin := kadm.NewClient(s.Client())
	for offset := range int64(2) {
		writeAged(s, topic, time.Hour)
		testkit.Eventually(s.T, "retention runs", func() bool {
			starts, _ := admin.ListStartOffsets(s.T.Context(), topic) // an error leaves none
			start, _ := starts.Lookup(topic, 0)
			return start.Offset > offset
		})
	}
}

func TestPreviousReleaseObeysTheGuardsOfAMirrorTopic(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	main, standby := e2ekit.StartMirrorClusters(t, 1, 1, proc.Options{Settings: []string{
		promptRetention, "log.initial.task.delay.ms=0", "mirror.metadata.refresh.interval.ms=100",
	}})
	main.MustKctl("config", "set", "broker", "default", "log.retention.ms=-1")
	for _, topic := range []string{"earlier", "later"} {
		main.CreateTopic(topic, 1)
		writeAged(main, topic, 30*24*time.Hour)
	}
	restartAs(standby, released, func() {})
	standby.Mirror(0, "create", "main", "--from", main.BootstrapList(), "--topics", "earlier")
	restartAs(standby, proc.Binary(t), func() {})
	standby.Mirror(0, "alter", "main", "-c", "topics.include=earlier,later")
	standby.AwaitMirrorEqual("main")
	main.MustKctl("topic", "alter", "later", "-c", "retention.ms=12345678")
	isPending := func() bool { return strings.Contains(standby.Mirror(0, "status", "main", "-o", "json"), "12345678") }
	testkit.Eventually(t, "the shorter retention is pending", isPending)

	main.Broker(1).Stop() // otherwise the release could read the values again
	goBack := func(probe string) {
		restartAs(standby, released, func() { awaitRetention(standby, probe) })
		standby.RequireValues("earlier", "old")
		standby.RequireValues("later", "old")
		restartAs(standby, proc.Binary(t), func() {})
	}
	goBack("pending")
	e2ekit.RequireText(t, standby.Mirror(0, "failover", "main", "--yes"), "topic later keeps retention.ms=-1")
	goBack("ended")
	standby.RequireOutput("config get topic earlier segment.ms", 0, "default")
	standby.RequireOutput("config get topic later segment.ms", 0, "default")

	main.AwaitAllUp()
	main.Mirror(0, "create", "standby", "--from", standby.BootstrapList(), "--topics", "earlier,later")
	main.RequireOutput("config get topic later retention.ms", 0, "12345678")
	main.Mirror(0, "cutover", "standby", "--topics", "earlier")
	main.RequireOutput("config get topic earlier segment.ms", 0, "default")
}

func TestPreviousReleaseObeysTheRetentionOfARestore(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.PreviousReleaseBinary(t)
	s := e2ekit.ClusterDriver{T: t, Cluster: proc.NewCluster(t, 1, promptRetention, "log.initial.task.delay.ms=0",
		"karst.store=file://"+t.TempDir(), "karst.backup=true", "karst.backup.interval.ms=0")}
	s.AwaitAllUp()
	s.MustKctl("config", "set", "broker", "default", "log.retention.ms=60d")
	s.CreateTopic("t", 1)
	writeAged(s, "t", 30*24*time.Hour)
	testkit.Eventually(t, "a backup is made", func() bool {
		_, _, status := s.Kctl("backup", "create")
		return status == 0
	})
	s.MustKctl("config", "unset", "broker", "default", "log.retention.ms")
	s.MustKctl("backup", "restore", "--topic", "t", "--as", "restored")
	restartAs(s, released, func() { awaitRetention(s, "probe") })
	s.RequireValues("restored", "old")
	s.MustKctl("topic", "alter", "restored", "-c", "segment.ms=1h")
	restartAs(s, proc.Binary(t), func() {})
	s.ApplyDoctorFix("retention-raised")
	s.RequireOutput("config get topic restored retention.ms", 0, "5184000000")
}
