package upgrade

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestSettingsOfAReleaseKeepTheirMeaning(t *testing.T) {
	testkit.SlowParallel(t)
	old := proc.ReleaseBinary(t, "0.1.0")
	c := proc.NewClusterOf(t, 1, func(int) proc.Options { return proc.Options{Settings: []string{"log.retention.ms=6M"}} })
	b := c.Broker(1)
	if printedText := b.ExpectStartFailure(); !strings.Contains(printedText, "cannot form a new cluster with these settings") ||
		!strings.Contains(printedText, "180d") {
		t.Fatalf("the start that founds a cluster:\n%s", printedText)
	}
	c.SetBinary(old)
	b.Start()
	c.MustKctl("topic", "create", "t", "-c", "max.message.bytes=0")

	c.Upgrade()
	c.MustKctl("topic", "alter", "t", "-c", "segment.ms=1h")
	c.MustKctl("produce", "t", "--gen", "keys=1")
	if got := c.MustKctl("config", "get", "topic", "t", "retention.ms"); !strings.Contains(got, "360000") {
		t.Error(got)
	}
	findings, _, _ := c.Kctl("doctor", "-o", "json")
	for _, want := range []string{"6M is ambiguous", "Kafka would reject every batch"} {
		if !strings.Contains(findings, want) {
			t.Errorf("doctor does not say %q:\n%s", want, findings)
		}
		b.Await("a warning: "+want, func() bool { return strings.Contains(b.Log(), want) })
	}

	c.MustKctl("topic", "create", "new", "-c", "max.message.bytes=0")
	if _, printedText, status := c.Kctl("produce", "new", "--gen", "keys=1"); status == 0 ||
		!strings.Contains(printedText, "MESSAGE_TOO_LARGE") {
		t.Errorf("status %d: %s", status, printedText)
	}
}
