package main

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/karsttest"
)

func TestInputWithoutEffectIsNamed(t *testing.T) {
	t.Parallel()
	addr := karsttest.Start(t, karsttest.Topic("t", 2)).Broker().Addr()
	for line, want := range map[string]string{
		`produce t --parse %k:%v\n --tombstone`:     "drops the values",
		`produce t --parse %p:%v\n`:                 "only with --keep-partitions",
		`produce t --parse %d:%v\n`:                 "is in 1970",
		"backup restore --topic a --topic b":        "--topic a is left out",
		"config set broker default retention.ms=-1": "is no setting",

		"kafka-configs --alter --broker-defaults --add-config retention.bytes=-1": "is no setting",
	} {
		_, said, _ := execute(t, "1:v\n", append(strings.Fields(line), "--bootstrap-server", addr)...)
		if strings.Count(said, want) != 1 {
			t.Errorf("kctl %s says %q, want %q once", line, said, want)
		}
	}
}
