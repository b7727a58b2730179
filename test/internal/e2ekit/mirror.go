package e2ekit

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/test/internal/proc"
)

// StartMirrorClusters starts a source cluster and a destination cluster. o applies to all brokers
// and to kctl.
func StartMirrorClusters(t *testing.T, sources, copies int, o proc.Options) (source, local ClusterDriver) {
	t.Helper()
	o.Settings = append([]string{
		"mirror.metadata.refresh.interval.ms=2000", "offsets.topic.num.partitions=1",
		"group.initial.rebalance.delay.ms=0", "log.cleaner.backoff.ms=500",
	}, o.Settings...)
	if o.Binary == "" {
		o.Binary = proc.Binary(t)
	}
	site := func(n int) ClusterDriver {
		c := proc.NewClusterOf(t, n, func(int) proc.Options { return o })
		c.SetBinary(o.Binary)
		for _, b := range c.Brokers {
			b.StartWithoutWaiting()
		}
		return ClusterDriver{c, t, o.Binary, o.Env}
	}
	source, local = site(sources), site(copies)
	source.AwaitAllUp()
	local.AwaitAllUp()
	return source, local
}

// Mirror runs `kctl mirror`, which must exit with a status, and returns all that it has printed.
func (s ClusterDriver) Mirror(status int, args ...string) string {
	s.T.Helper()
	out, printedText, got := s.Kctl(append([]string{"mirror"}, args...)...)
	if got != status {
		s.T.Fatalf("kctl mirror %s: status %d, want %d\n%s%s", strings.Join(args, " "), got, status, out, printedText)
	}
	return out + printedText
}

// AwaitMirrorEqual waits until `kctl mirror verify` has compared all that the source holds now. The
// clusters must never differ.
func (s ClusterDriver) AwaitMirrorEqual(name string) {
	s.T.Helper()
	RequireText(s.T, s.Mirror(0, "verify", name, "--wait", "60s", "--timeout", "60s"), "identical in both clusters")
}
