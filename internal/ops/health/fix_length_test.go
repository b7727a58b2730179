package health

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The webhook replaces a fix of more than 1,000 bytes, so the longest ones must stay below that.
func TestLongestFixesFitInAnAlert(t *testing.T) {
	stray := func(topic string) kctlmsg.StrayLogSummary {
		return kctlmsg.StrayLogSummary{
			Topic: topic, Partitions: []int32{3}, Paths: []string{"/var/lib/karst/" + topic + "-3.Xq1mB7uJQ0iYp4cVn9sK3g-stray"},
			Bytes: 1 << 30, Reason: "the current replicas are not known to have the records",
		}
	}
	s := &Snapshot{
		Topics: []Topic{{Name: "orders", Partitions: []Partition{{Index: 3, Replicas: []int32{1, 2, 3}, ISR: []int32{1}}}}},
		Logs: []kctlmsg.DescribeLogsResponse{{
			Broker: 1, Standbys: []string{"10.0.2.11"}, Strays: []kctlmsg.StrayLogSummary{stray("orders"), stray("clicks"), stray("events")},
			Logs: []kctlmsg.LogProblem{{
				Kind: kctlmsg.LogCorrupt, Topic: "orders", Partition: 3, Dir: "/var/lib/karst/orders-3", From: 120000, To: 120500,
				OtherCopies: kctlmsg.NonReplicaCopies{Mirror: "old", Backup: true, ArchivedTo: 1250000},
			}},
		}},
	}
	disk := LowSpaceDisk{
		Broker: 1, Paths: []string{"/var/lib/karst"}, Total: 500 << 30, Shortfall: 5 << 30,
		Largest: []kctlmsg.LogSegments{{
			Topic: "orders", Ends: []int64{1, 2, 3}, Sizes: []int64{150 << 30, 150 << 30, 100 << 30}, RetentionBytes: -1,
		}},
	}
	s.LowSpace = []LowSpaceDisk{disk}
	for part, fix := range map[string]string{
		"kctl storage repair": logsCorrupt(s)[0].Fix,
		"kctl topic alter":    withSpaceAdvice(s, Finding{}, 1, "/var/lib/karst").Fix,
	} {
		t.Logf("%d bytes: %s", len(fix), fix)
		if len(fix) > 1000 || !strings.Contains(fix, part) {
			t.Errorf("want at most 1000 bytes with %q, got %d: %s", part, len(fix), fix)
		}
	}
}
