package main

import (
	"bufio"
	"crypto/rand"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/karsttest"
)

func TestGroupConsumerReportsRecordsDeletedBeforeItStarted(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 2))
	w.fill("t", "v", 6, 4)
	w.commit("behind", "t", 1, 2)
	w.commit("follows", "t", 1, 4)
	w.commit("level", "t", 4, 4)
	w.expect("topic trim t --before-offset 4 --yes", 0)
	w.expect("consume t -g behind"+shortFetchWait, 0, "t-0: offsets 1 to 3 were deleted", "t-1: offsets 2 to 3 were deleted")
	w.assertOffsets("behind", "6 4")
	w.expect("consume t -g follows --follow -n 2"+shortFetchWait, 0, "t-0: offsets 1 to 3 were deleted", "!t-1")
	w.expect("consume t -g level", 0, "!deleted")
	w.expect("consume t -g new -s start", 0, "!deleted")
}

// onWrite is an io.Writer that only calls a function.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}

func TestGroupConsumerFailsIfUnreadRecordsAreTrimmed(t *testing.T) {
	t.Parallel()
	const records = 6
	value := make([]byte, 900<<10) // a fetch has room for one
	_, _ = rand.Read(value)
	for _, start := range []int{records - 1, records} {
		w := startSingleBroker(t, karsttest.Topic("t", 1))
		w.fill("t", string(value), records)
		s, _, stderr := clitest.NewSession("", nil)
		s.Out = bufio.NewWriter(onWrite(sync.OnceFunc(func() {
			w.expect(fmt.Sprint("topic trim t --yes --before-offset ", start), 0)
		})))
		err := run(t.Context(), s, w.argv("consume t -g g -s start --exit -o value"))
		gap := fmt.Sprintf(`^warning: t-0: offsets \d to %d were deleted.*\n$`, start-1)
		if !strings.Contains(fmt.Sprint(err), "incomplete") || !regexp.MustCompile(gap).MatchString(stderr.String()) {
			t.Errorf("with a trim to %d: %v\n%s", start, err, stderr)
		}
		w.assertOffsets("g", fmt.Sprint(records))
	}
}
