package main

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
)

func TestConsumersRejoinAfterRemovalFromTheirGroup(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"consume t -g g -s start --follow -n 3",
		"kafka-console-consumer --topic t --group g --from-beginning --max-messages 3",
	} {
		w := startSingleBroker(t, karsttest.Topic("t", 1))
		done := make(chan struct{})
		go func() { defer close(done); w.expect(line, 0, "; continuing") }()
		member := func() string {
			groups, _ := w.adm.DescribeGroups(t.Context(), "g")
			if g := groups["g"]; g.State == "Stable" && len(g.Members) == 1 {
				return g.Members[0].MemberID
			}
			return ""
		}
		// If the member were removed any earlier, its commit would fail, and it would print a
		// different message.
		w.waitUntil("it has committed its start", func() bool {
			offsets, _ := w.adm.FetchOffsets(t.Context(), "g")
			o, ok := offsets.Lookup("t", 0)
			return ok && o.Err == nil && o.At == 0
		})
		leave := kmsg.LeaveGroupRequest{Group: "g", Members: []kmsg.LeaveGroupRequestMember{{MemberID: member()}}}
		_, err := leave.RequestWith(t.Context(), w.cl)
		w.check(err)
		w.waitUntil("it has joined again", func() bool { return member() != "" })
		w.fill("t", "v", 3)
		<-done
	}
}
