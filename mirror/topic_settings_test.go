package mirror

import (
	"testing"
	"time"
)

func TestRetentionStopsWhileAPolicyWithoutItWaits(t *testing.T) {
	for _, policy := range []string{"cleanup.policy=compact", "cleanup.policy="} {
		c := newControlled(t, sourceTopic("a", 1, "retention.ms=5", "retention.bytes=100", "cleanup.policy=delete"))
		c.poll()
		c.source[0] = sourceTopic("a", 1, "retention.ms=5", "retention.bytes=100", policy)
		for _, after := range []time.Duration{0, testDelay - time.Second} {
			c.now = c.now.Add(after)
			c.poll()
			c.wantSettings("a", "retention.ms=-1", "retention.bytes=-1", "cleanup.policy=delete")
		}
		c.now = c.now.Add(time.Second)
		c.poll()
		c.wantSettings("a", "retention.ms=5", "retention.bytes=100", policy)
	}
}

func TestIdleRetentionDoesNotActUnderAnotherPolicy(t *testing.T) {
	c := newControlled(t, sourceTopic("a", 1, "*retention.ms=5", "cleanup.policy=archive"))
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
