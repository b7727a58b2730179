package crash

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/workload"
)

// verify stops the clients, and compares the cluster's data with all responses that they have
// received so far.
func (l *load) verify() {
	l.T.Helper()
	l.interrupt()
	responded := make(chan struct{}, 1)
	go func() {
		l.retrying.Wait()
		responded <- struct{}{}
	}()
	testkit.Eventually(l.T, "the producers' retries succeed", func() bool { return len(responded) > 0 })
	l.endOpenTransaction()
	h := l.HistoryWithFinalLogs()
	l.verifyRecords(h)

	admin := kadm.NewClient(l.Client())
	defer admin.Close()
	l.verifyCounter("committed offset", &l.offset, l.committedOffset(admin, plainGroup))
	l.verifyCounter("configuration revision", &l.revision, l.storedRevision(admin))
	lastDebit := int64(0)
	for _, e := range h.Final[check.Partition{Topic: debits}] {
		lastDebit = e.Value
	}
	if offset := l.committedOffset(admin, transferGroup); offset != lastDebit {
		l.T.Errorf("the last visible transaction has committed the offset %d, but the group has %d", lastDebit, offset)
	}
	l.verifyTemporaryTopics(admin)
}

// endOpenTransaction does what a restarted application does, so that the test need not wait for the
// transaction timeout.
func (l *load) endOpenTransaction() {
	l.T.Helper()
	testkit.Await(l.T, func() error {
		cl := l.Client(kgo.TransactionalID(transferID))
		defer cl.Close()
		_, _, err := cl.ProducerID(l.T.Context())
		return err
	})
}

func (l *load) verifyRecords(h check.History) {
	l.T.Helper()
	// The keys of the compacted topic take turns, so exactly the older values may be removed.
	var values []int64
	for _, w := range h.Writes {
		if w.Partition.Topic == compacted {
			values = append(values, w.Value)
		}
	}
	slices.Sort(values)
	oldestNeeded := values[max(0, len(values)-compactedKeys)]
	mayLose := func(w check.Write) bool {
		return w.Acks != -1 || w.Partition.Topic == compacted && w.Value < oldestNeeded
	}
	workload.ReportAnomalies(l.T, slices.Concat(check.Durability(h, check.DurabilityOptions{MayLose: mayLose}), check.Order(h),
		check.IllegalAnomalies(check.Transactions(h)), consumedButLost(h)))
}

// consumedButLost finds records that the consumer has received and that the logs no longer have.
func consumedButLost(h check.History) (found []check.Anomaly) {
	byOffset := func(e check.LogEntry, offset int64) int { return cmp.Compare(e.Offset, offset) }
	for _, r := range h.Reads {
		if _, ok := slices.BinarySearchFunc(h.Final[r.Partition], r.Offset, byOffset); !ok {
			text := fmt.Sprintf("value %d, which the consumer received at %d", r.Value, r.Offset)
			found = append(found, check.Anomaly{Kind: check.AnomalyLost, Partition: r.Partition, Text: text})
		}
	}
	return found
}

func (l *load) verifyCounter(name string, c *counter, found int64) {
	l.T.Helper()
	if found < c.acknowledged || found > c.sent {
		l.T.Errorf("the %s is %d, but %d was acknowledged and %d was sent", name, found, c.acknowledged, c.sent)
	}
	c.acknowledged = found
}

func (l *load) committedOffset(admin *kadm.Client, group string) int64 {
	l.T.Helper()
	var offsets kadm.OffsetResponses
	testkit.Await(l.T, func() (err error) {
		offsets, err = groupoffsets.Fetch(kadm.RequireStable(l.T.Context()), admin, group)
		return cmp.Or(err, offsets.Error())
	})
	return offsets[events][0].At
}

func (l *load) storedRevision(admin *kadm.Client) (revision int64) {
	l.T.Helper()
	described, err := admin.DescribeTopicConfigs(l.T.Context(), debits)
	if err != nil || described[0].Err != nil {
		l.T.Fatalf("describe the configuration: %v, %+v", err, described)
	}
	for _, c := range described[0].Configs {
		if _, number, ok := strings.CutLast(c.MaybeValue(), ","+revisedTag); ok && c.Key == revisedSetting {
			revision, _ = strconv.ParseInt(number, 10, 64) // 0 fails the check
		}
	}
	return revision
}

func (l *load) verifyTemporaryTopics(admin *kadm.Client) {
	l.T.Helper()
	listed, err := admin.ListTopics(l.T.Context())
	if err != nil {
		l.T.Fatal(err)
	}
	for i, want := range l.temporary {
		name := temporaryName(i)
		if want.uncertain {
			continue
		}
		if id := listed[name].ID; id != want.id {
			l.T.Errorf("topic %s has the ID %s, want %s (all zeros if it is deleted)", name, id, want.id)
		} else if listed.Has(name) {
			got := l.ReadTopics(name)[check.Partition{Topic: name}]
			if intact := len(got) == 1 && got[0].Value == want.value; !intact && (want.written || len(got) > 0) {
				l.T.Errorf("topic %s has %+v, want only the value %d", name, got, want.value)
			}
		}
	}
}
