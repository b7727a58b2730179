package mirror

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// wantComparison checks the findings about the settings of the first topic, as "kind: start of
// text".
func (c *fakeCluster) wantComparison(want ...string) {
	c.t.Helper()
	source := kctlmsg.SourceTopicSettings{Name: c.source[0].Name, Settings: map[string]kctlmsg.SourceSetting{}}
	for name, s := range c.source[0].Settings {
		source.Settings[name] = kctlmsg.SourceSetting(s)
	}
	t := c.target()
	found := SourceSnapshot{
		View: controller.View{Image: c.im, Self: 1}, Mirror: t.Mirror, Settings: t.settings, Now: c.now, Delay: testDelay,
	}.Compare(kctlmsg.CompareMirrorRequest{Topics: []kctlmsg.SourceTopicSettings{source}}, nil)
	if len(found) != len(want) {
		c.t.Fatalf("%+v, want %q", found, want)
	}
	for i, f := range found {
		if got := string(f.Kind) + ": " + f.Text; !strings.HasPrefix(got, want[i]) {
			c.t.Errorf("%s, want %s", got, want[i])
		}
	}
}

func TestVerifyComparesSettingsByTheMirrorsRules(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1, "*retention.ms=5000", "segment.ms=7000"))
	c.poll()
	c.wantComparison()

	c.source[0] = sourceTopic("a", 1, "*retention.ms=4000", "segment.ms=8000", "min.insync.replicas=2")
	const local = "intended: min.insync.replicas is 2"
	const pending = "intended: retention.ms is 4000 on the source and 5000 in this cluster; the mirror applies the change after"
	c.wantComparison(local, pending, "differs: segment.ms is 8000 on the source and 7000 in this cluster")
	c.poll()
	c.wantComparison(local, pending)

	c.do(c.target().Failover(c.now, nil), nil)
	c.source[0] = sourceTopic("a", 1, "*retention.ms=4000", "segment.ms=9000", MaxMessageBytes+"="+FrozenMaxMessageBytes)
	c.wantComparison("changed: retention.ms", "changed: segment.ms")
}
