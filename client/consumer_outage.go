package client

import (
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	outageTime   = 5 * time.Second // until an outage is reported; a leader change takes less
	outageRepeat = 30 * time.Second
)

// outageWatch detects that a consumer cannot read its topics. franz-go retries in that case without
// returning an error.
//
// The watch sends requests only after franz-go has failed to connect or has reloaded the metadata,
// as it does after every failed fetch, and only until a check succeeds.
type outageWatch struct {
	clusterChecker
	partitions map[string][]int32    // ConsumerOptions.Partitions
	suspect    chan struct{}         // wakes run
	pending    atomic.Pointer[error] // for the next poll to report
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (w *outageWatch) OnBrokerConnect(b kgo.BrokerMetadata, took time.Duration, conn net.Conn, err error) {
	w.clusterChecker.OnBrokerConnect(b, took, conn, err)
	if err != nil {
		timeutil.Wake(w.suspect)
	}
}

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (w *outageWatch) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Metadata.Int16() {
		timeutil.Wake(w.suspect)
	}
}

// run watches until the client is closed.
func (w *outageWatch) run(cl *kgo.Client) {
	for {
		select {
		case <-cl.Context().Done():
			return
		case <-w.suspect:
			w.checkUntilHealthy(cl)
		}
	}
}

// checkUntilHealthy repeats the check until it succeeds.
func (w *outageWatch) checkUntilHealthy(cl *kgo.Client) {
	var o outage
	for timeutil.Sleep(cl.Context().Done(), checkInterval) {
		var topics []string
		// With a regular expression, no particular topic has to exist.
		if regex, _ := cl.OptValue(kgo.ConsumeRegex).(bool); !regex {
			topics = cl.GetConsumeTopics()
		}
		err := w.check(cl.Context(), cl, topics, w.partitions).problem()
		if err == nil {
			break
		}
		if length, due := o.failed(time.Now()); due {
			w.pending.Store(new(fmt.Errorf("still retrying after %s: %w", length.Round(time.Second), err)))
		}
	}
	w.pending.Store(nil)
	select {
	case <-w.suspect: // caused by the check's own request
	default:
	}
}

// outage is an unbroken series of failed checks.
type outage struct{ start, nextReport time.Time }

// failed records a failed check, and decides whether to report it.
func (o *outage) failed(now time.Time) (length time.Duration, due bool) {
	if o.start.IsZero() {
		o.start, o.nextReport = now, now.Add(outageTime)
	}
	if due = !now.Before(o.nextReport); due {
		o.nextReport = now.Add(outageRepeat)
	}
	return now.Sub(o.start), due
}
