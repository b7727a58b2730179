package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/karsttest"
)

// transact writes each value to partition 0 in a transaction of its own, with the value as its key.
// It commits the values that begin with "commit", leaves "open" open, and aborts the others.
func (w harness) transact(topic string, values ...string) *kgo.Client {
	w.Helper()
	cl := w.client(kgo.TransactionalID(topic), kgo.TransactionTimeout(10*time.Minute))
	for _, v := range values {
		w.check(cl.BeginTransaction())
		w.check(cl.ProduceSync(w.Context(), &kgo.Record{Topic: topic, Key: []byte(v), Value: []byte(v)}).FirstErr())
		if v != "open" {
			w.check(cl.EndTransaction(w.Context(), kgo.TransactionEndTry(strings.HasPrefix(v, "commit"))))
		}
	}
	return cl
}

// expectStdout runs a command that must exit without being interrupted, checks the words on stdout,
// and returns stderr.
func (w harness) expectStdout(line, want string) (stderr string) {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
	defer cancel()
	s, out, errOut := clitest.NewSession("", nil)
	status := s.ReportError(run(ctx, s, w.argv(line)))
	if got := strings.Join(strings.Fields(out.String()), " "); status != 0 || got != want {
		w.Errorf("kctl %s: status %d and %q, want %q\n%s", line, status, got, want, errOut)
	}
	return errOut.String()
}

func TestConsumeReadsOnlyCommittedRecords(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.transact("t", "commit1", "abort", "commit2", "abort", "open")
	const committed, all = "commit1 commit2", "commit1 abort commit2 abort open"
	for flags, want := range map[string]string{
		"": committed, "-n 2": committed, "--tail 4": committed, "-g g": committed, "-e 99 --exit": committed,
		"--key abort": "", "-s 9": "",
	} {
		if errText := w.expectStdout("consume t "+flags, want); !strings.Contains(errText, "blocks reads of t-0 from offset 8") {
			t.Errorf("consume t %s does not explain where it stops: %q", flags, errText)
		}
	}
	for line, want := range map[string]string{
		"consume t --isolation read_uncommitted":                             all,
		"consume t -X isolation.level=read_uncommitted":                      all,
		"kafka-console-consumer --topic t --from-beginning --max-messages 5": all,
	} {
		if errText := w.expectStdout(line, want); strings.Contains(errText, "transaction") {
			t.Errorf("%s: %q", line, errText)
		}
	}
	if read := w.bench("consume t")["records"]; read != 5 {
		t.Errorf("bench consume read %v records, want 5", read)
	}
	w.expect("consume t --where key=abort", 0, "has the field key; .*@key")
}

func TestASearchAndItsInversionPrintEveryRecordOnce(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.check(w.cl.ProduceSync(t.Context(),
		&kgo.Record{Topic: "t", Key: []byte("k"), Value: []byte(`{"who":"A\u0026B","at":"2020-01-01T00:00:00Z"}`)},
		&kgo.Record{Topic: "t", Value: []byte(`{"who":"C","at":1}`)},
		&kgo.Record{Topic: "t", Value: []byte("text"), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte(`"A\u0026B"`)}}},
		&kgo.Record{Topic: "t", Value: []byte("\x00\x00\x00\x00\x63no schema")},
		&kgo.Record{Topic: "t"},
	).FirstErr())
	for search, want := range map[string][2]string{
		"--where who=A&B": {"0", "1 2 3 4"}, "--where who!=A&B": {"1", "0 2 3 4"}, "--where at<-2h": {"0", "1 2 3 4"},
		"--text a&b": {"0 2", "1 3 4"}, "--grep A&B": {"0 2", "1 3 4"}, "--key k": {"0", "1 2 3 4"},
		"--text a&b --key k --tail 9": {"0", "1 2 3 4"},
	} {
		w.expectStdout("consume t -f %o "+search, want[0])
		w.expectStdout("consume t -f %o --invert "+search, want[1])
	}
	w.expect("consume t --where at<-2h", 0, `"-2h" cannot be compared with values of the field at such as "1"`)
	w.expect("consume t --where who=C --invert --tail 9", 0, "inverted search then includes, because 1 record could not")
	w.expect("consume t --invert", 2, "--invert requires")
}

func TestOffsetPastAnOpenTransactionIsInRange(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "read", 1)
	producer := w.transact("t", "open")
	w.fill("t", "later", 1)
	w.commit("g", "t", 3) // a read_uncommitted consumer has read everything
	if errText := w.expectStdout("consume t -g g --exit", ""); strings.Contains(errText, "beyond") {
		t.Error(errText)
	}
	w.assertOffsets("g", "3")

	s, out, _ := clitest.NewSession("", nil)
	s.Stderr = writerFunc(func(b []byte) (int, error) {
		if strings.Contains(string(b), "blocks reads") {
			w.check(producer.EndTransaction(t.Context(), kgo.TryCommit))
		}
		return len(b), nil
	})
	if err := run(t.Context(), s, w.argv("consume t -s 2 -n 1")); err != nil || out.String() != "later\n" {
		t.Errorf("offset 2 has %q, %v", out, err)
	}
}

func TestConsumeExitsAtTheEndOfTheLog(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 2))
	w.fill("t", "v", 2)
	for _, end := range []string{"500", "+500", "0:500,1:1", "+9223372036854775807"} {
		w.expectStdout("consume t -s 1 --exit -e "+end, "v")
	}
}

func TestConsumeWithACommittedOffsetOutsideTheLog(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 3))
	w.fill("t", "v", 3, 1, 0)
	w.commit("beyond", "t", 500, 1, 7)
	errText := w.expectStdout("consume t -g beyond --exit"+shortFetchWait, "v v v")
	for _, want := range []string{"t-0: the committed offset 500 is beyond the end", "t-2: the committed offset 7"} {
		if !strings.Contains(errText, want) {
			t.Errorf("%q is not in %q", want, errText)
		}
	}
	w.assertOffsets("beyond", "3 1 0")

	// The leader epoch shows that the group has read all records that remain.
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 500, 0)
	w.commit("truncated", "t", 0, 1, 0)
	w.check(w.adm.CommitAllOffsets(t.Context(), "truncated", offsets))
	w.expectStdout("consume t -g truncated --exit"+shortFetchWait, "")

	w.commit("below", "t", 1, 0, 0)
	w.expect("topic trim t --before-offset 0:2,1:1 --yes", 0)
	errText = w.expectStdout("consume t -g below --exit"+shortFetchWait, "v")
	for _, want := range []string{"t-0: offsets 1 to 1 were deleted", "t-1: offsets 0 to 0 were deleted"} {
		if !strings.Contains(errText, want) {
			t.Errorf("%q is not in %q", want, errText)
		}
	}
	w.assertOffsets("below", "3 1 0")
}
