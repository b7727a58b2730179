package mirrorcmd

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestInvalidMirrorArgumentsAreRejectedBeforeConnecting(t *testing.T) {
	const from = "mirror create old --from 127.0.0.1:1 "
	clitest.CommandTree(Command).ExpectUsageErrors(t, map[string]string{
		"mirror create":                    "missing mirror name",
		"mirror create old":                "--from HOST:PORT",
		from + "--topics=":                 "--topics is empty",
		from + "--topics *":                "not a valid regular expression",
		from + "--mirror-config=":          "--mirror-config is empty",
		from + "-c topic.include=a":        "did you mean topics.include",
		from + "-c sasl.password=@nowhere": "nowhere",
		"mirror alter old":                 "nothing to change",
		"mirror failover old --topics=":    "--topics is empty",
		"mirror status old --max-lag 5":    "requires --wait",
	})
}

func TestProgressLineNeverOverstatesProgress(t *testing.T) {
	for want, lag := range map[string]kctlmsg.MirrorLag{
		"lag unknown, 0 B/s":                              {LagRecords: -1, LagMs: -1, LeftMs: -1},
		"the source has newer records in 1 stopped topic": {OutdatedTopics: 1},
		"group offsets have not been copied yet":          {OffsetsDue: true},

		"caught up, 1.0 KiB/s": {Records: 5, BytesPerSecond: 1024},
		"99% copied, lag 1 record, time lag 5ms, 0 B/s, time left unknown": {
			Records: 1 << 60, LagRecords: 1, LagMs: 5, LeftMs: -1,
		},
		"25% copied, lag 3,000 records, time lag unknown, 0 B/s, time left 3m": {
			Records: 1000, LagRecords: 3000, LagMs: -1, LeftMs: 180_000,
		},
	} {
		m := kctlmsg.Mirror{State: kctlmsg.MirrorStateMirroring, MirrorLag: lag, Topics: make([]kctlmsg.MirrorTopic, 1)}
		if got := mirrorProgress(m).line(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
