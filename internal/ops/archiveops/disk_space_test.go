package archiveops

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestRestoreIsRejectedOnlyIfItCannotFit(t *testing.T) {
	spaces := []usableSpace{{1, 500}, {2, 100}, {3, 500}}
	for _, c := range []struct {
		bytes    int64
		replicas int
		want     string
	}{
		{50, 3, "<nil>"},
		{50, 4, "<nil>"}, // a broker is down
		{51, 3, "requires 102 B on broker 2, but only 100 B"},
		{275, 2, "<nil>"},
		{276, 2, "across all brokers"},
	} {
		topic := kctlmsg.RestoredTopic{Bytes: 1 << 40, CopyBytes: c.bytes + 1<<30, TieredBytes: 1 << 30, Replicas: c.replicas}
		if got := fmt.Sprint(checkFit([]kctlmsg.RestoredTopic{topic, topic}, spaces)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
