package process

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// In Kafka's directory the share group "work" has accepted 4 of 10 records and released the others twice. The last change
// is an update record on top of a snapshot.
func TestImportKeepsShareGroups(t *testing.T) {
	testkit.SlowParallel(t)
	logs := e2ekit.Unpack(t, "testdata/kafka-4.4-share-group.tgz")
	b := proc.New(t, proc.Options{Settings: []string{"log.dirs=" + logs, "log.retention.ms=-1"}, Flags: []string{"--import"}})
	b.Start()
	b.Await("report the lag", func() bool {
		resp, err := http.Get("http://" + b.HTTP + "/metrics")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return strings.Contains(string(text), `karst_group_lag{group="work",topic="jobs"} 6`+"\n") &&
			strings.Contains(string(text), `karst_group_time_lag_seconds{group="work",topic="jobs"}`)
	})
	b.Kill()
	b.Start()
	cl := e2ekit.Client(t, b.Addr, kgo.ShareGroup("work"), kgo.ConsumeTopics("jobs"))
	defer cl.Close()
	var got []string
	for ctx := e2ekit.Within(t); len(got) == 0 && ctx.Err() == nil; {
		for _, r := range cl.PollFetches(ctx).Records() {
			got = append(got, fmt.Sprintf("%d#%d", r.Offset, r.DeliveryCount()))
		}
	}
	if want := "4#3 5#3 6#3 7#3 8#3 9#3"; strings.Join(got, " ") != want {
		t.Errorf("offsets and delivery counts are %v, want %s", got, want)
	}
	if n := b.Metric("karst_share_locked_records"); n != 6 {
		t.Errorf("%v records are locked, want 6", n)
	}
}
