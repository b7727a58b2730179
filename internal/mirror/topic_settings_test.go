package mirror

import (
	"testing"
	"time"
)

func TestRetentionIsSuspendedWhileCompactOnlyPolicyIsPending(t *testing.T) {
	for _, before := range []string{"cleanup.policy=delete", "cleanup.policy=compact,delete"} {
		const policy = "cleanup.policy=compact"
		c := newFakeCluster(t, sourceTopic("a", 1, "retention.ms=5", "retention.bytes=100", before))
		c.poll()
		c.source[0] = sourceTopic("a", 1, "retention.ms=5", "retention.bytes=100", policy)
		for _, after := range []time.Duration{0, testDelay - time.Second} {
			c.now = c.now.Add(after)
			c.poll()
			c.wantSettings("a", "retention.ms=-1", "retention.bytes=-1", before)
		}
		c.now = c.now.Add(time.Second)
		c.poll()
		c.wantSettings("a", "retention.ms=5", "retention.bytes=100", policy)
	}
}

func TestRetentionIgnoredAtSourceDoesNotDeleteLocally(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1, "*retention.ms=5", "cleanup.policy=archive"))
	wantNotes(t, c.poll().Skipped, "cleanup.policy=archive", "retention.ms=5 is not copied")
	c.wantSettings("a", "retention.ms=-1", "cleanup.policy=delete")

	c.do(c.target().Alter(map[string]string{PropertiesExclude: "cleanup.policy"}))
	c.source = []SourceTopic{
		sourceTopic("b", 1, "*retention.ms=5", "cleanup.policy=compact"),
		sourceTopic("c", 1, "*retention.ms=5", "cleanup.policy=delete"),
	}
	c.poll()
	c.wantSettings("b", "retention.ms=-1", "cleanup.policy=")
	c.wantSettings("c", "retention.ms=5")
}

func TestCompactionStopsImmediatelyAndNewRetentionIsDelayed(t *testing.T) {
	for policy, limit := range map[string]string{"compact": "-1", "compact,delete": "5"} {
		c := newFakeCluster(t, sourceTopic("a", 1, "*retention.ms=5", "cleanup.policy="+policy))
		c.poll()
		c.source[0] = sourceTopic("a", 1, "*retention.ms=5", "cleanup.policy=delete")
		c.poll()
		c.wantSettings("a", "cleanup.policy=delete", "retention.ms="+limit)
		c.now = c.now.Add(testDelay)
		c.poll()
		c.wantSettings("a", "cleanup.policy=delete", "retention.ms=5")
	}
}

func TestOutOfRangeSettingIsClampedAndReportedOnce(t *testing.T) {
	for given, want := range map[string]string{
		"*delete.retention.ms=-1":  "delete.retention.ms=9223372036854775807",
		"segment.bytes=2000":       "segment.bytes=1048576",
		"segment.bytes=5000000000": "segment.bytes=2147483647",
		"retention.ms=-5":          "retention.ms=-1",
		"min.compaction.lag.ms=-1": "min.compaction.lag.ms=0",
	} {
		c := newFakeCluster(t, sourceTopic("a", 1, given), sourceTopic("b", 1, given))
		for range 2 {
			wantNotes(t, c.poll().Skipped, "topic a and 1 more have "+want)
			c.wantSettings("b", want)
		}
	}
}
