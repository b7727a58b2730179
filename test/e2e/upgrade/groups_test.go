package upgrade

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// 0.6.0 stores the activity of a group in a shorter record than later releases.
func TestGroupsOfAReleaseKeepTheirLostRecords(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	c.SetBinary(proc.ReleaseBinary(t, "0.6.0"))
	c.Start()
	c.MustKctl("topic", "create", "t", "-p", "1")
	producer := e2ekit.PlainClient(t, c)
	for range 9 {
		e2ekit.NoError(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr())
	}
	for group, noun := range map[string]string{"classic": "group", "consumer": "group", "share": "share-group"} {
		c.MustKctl(noun, "reset", group, "--to", "start", "--topic", "t", "--allow-new-topics", "--yes")
	}
	c.MustKctl("topic", "trim", "t", "--before-offset", "8", "--yes")
	c.MustKctl("consume", "t", "-g", "classic", "-s", "start", "-n", "1")
	c.MustKctl("share-group", "work", "share", "--topic", "t", "-n", "1", "true")
	consumer := e2ekit.PlainClient(t, c, kgo.ConsumeTopics("t"), kgo.ConsumerGroup("consumer"), kgo.ServerSideBalancer())
	testkit.Eventually(t, "a record is read", func() bool { return consumer.PollFetches(t.Context()).NumRecords() > 0 })
	e2ekit.NoError(t, consumer.CommitUncommittedOffsets(t.Context()))
	consumer.Close()

	c.Upgrade()
	for _, group := range []string{"classic", "consumer", "share"} {
		printedText := strings.Join(strings.Fields(c.MustKctl("group", "describe", group)), " ")
		e2ekit.RequireText(t, printedText, "8 records, deleted before being", group+" "+group+" Empty", "t 0 9 9 0")
	}
}
