package process

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Apache Kafka 4.4 wrote the directory during TestConsumerProtocolMatchesKafka, and was stopped while members were active.
func TestImportKeepsConsumerGroups(t *testing.T) {
	testkit.SlowParallel(t)
	const name = "w170524" // of the topic, and of the group of the member "probe"
	logs := e2ekit.Unpack(t, "testdata/kafka-4.4-consumer-groups.tgz")
	b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + logs}, Flags: []string{"--import"}})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	adm := kadm.NewClient(cl)
	var groups kadm.DescribedConsumerGroups
	testkit.Eventually(t, "the groups are loaded", func() bool {
		var err error
		groups, err = adm.DescribeConsumerGroups(t.Context(), name, name+"-0")
		return err == nil && groups.Error() == nil
	})
	live, empty := groups[name], groups[name+"-0"]
	if live.State != "Stable" || len(live.Members) != 1 || len(live.Members[0].Assignment[name]) != 4 || empty.State != "Empty" {
		t.Fatalf("%+v", groups)
	}
	committed, err := groupoffsets.Fetch(t.Context(), adm, name+"-0")
	if at := committed[name][0].At; err != nil || at != 9 {
		t.Errorf("offset %d, %v", at, err)
	}
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = name, "probe", live.Members[0].MemberEpoch
	resp, err := req.RequestWith(t.Context(), cl)
	if err != nil || resp.Assignment == nil {
		t.Fatalf("the member cannot go on: %+v, %v", resp, err)
	}
	e2ekit.RequireText(t, fmt.Sprint(resp.Assignment.Topics), "[0 1 2 3]")
}
