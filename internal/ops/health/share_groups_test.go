package health

import (
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestShareGroupDiagnosisReportsRecordLocks(t *testing.T) {
	expired := kctlmsg.AcquisitionLockStats{Expired: 300, DurationMs: 15_000, Again: true}
	long := kctlmsg.AcquisitionLockStats{Renewed: 1, RunningMs: 180_000}
	for _, c := range []struct {
		locks     kctlmsg.AcquisitionLockStats
		timeLagMs int64
		severity  Severity
		text      string
	}{
		{expired, 60_000, Warning, "Records are being redelivered: 300 record locks expired recently, " +
			"because consumers did not acknowledge the records within 15 seconds."},
		{long, 180_000, "", "The group is processing 1 long-running record (longest time so far: 3 minutes), " +
			"and has 99 more records to consume."},
		{
			long, kctlmsg.LongProcessingMs, Warning,
			"The group consumes 0 records/s while producers write 0.1/s, so its lag is growing. The group is now 100 records behind.",
		},
	} {
		got := DiagnoseGroup(kctlmsg.GroupProgress{Group: "g", AtMs: 1, Members: 1, Topics: []kctlmsg.TopicProgress{{
			Topic: "jobs", Subscribed: true, Lag: 100, TimeLagMs: c.timeLagMs, SpanMs: 60_000, Arrived: 6,
			Queue: kctlmsg.ShareProgress{Measured: 1, Locks: c.locks},
		}}})[0]
		if got.Severity != c.severity || got.Text != c.text {
			t.Errorf("got %s %q, want %s %q", got.Severity, got.Text, c.severity, c.text)
		}
	}
}
