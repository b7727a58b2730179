package process

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// The test runs the manual's commands on a directory that has only a .log file, with corruption in
// its middle.
func TestRecordsAreRecoveredFromAStrayLog(t *testing.T) {
	s := startForBrokerLoss(t, 1)
	var log []byte
	var want []*kgo.Record
	offset := int64(500)
	put := func(b batch.Batch) {
		b.SetBaseOffset(offset)
		b.SetLeaderEpoch(3)
		log, offset = append(log, b...), b.NextOffset()
	}
	add := func(producer int64, key, value []byte) *kgo.Record {
		w := batch.NewBuilder(batch.BuilderOptions{ProducerID: producer, Transactional: producer > 0})
		at, headers := 1_600_000_000_000+offset, []batch.Header{{Key: []byte("h"), Value: value}, {Key: []byte("h")}}
		e2ekit.NoError(t, w.Append(batch.Record{Timestamp: at, Key: key, Value: value, Headers: headers}))
		b, err := w.Build()
		e2ekit.NoError(t, err)
		put(b)
		return &kgo.Record{
			Timestamp: time.UnixMilli(at), Key: key, Value: value,
			Headers: []kgo.RecordHeader{{Key: "h", Value: value}, {Key: "h"}},
		}
	}
	for _, v := range []string{"", "\xff\x00\n", "null", `{"b64":"AA=="}`, `{"a": 1}`, "{\"a\":\"\u0085\"}", `"q"`} {
		want = append(want, add(0, nil, []byte(v)), add(0, []byte(v), nil))
	}
	log, offset = append(log, strings.Repeat("damage", 20)...), offset+1
	add(1, nil, []byte("aborted"))
	add(2, nil, []byte("open"))
	want = append(want, add(3, nil, []byte("committed")))
	put(batch.EndTxnMarker(batch.TxnMarker{ProducerID: 1}))
	put(batch.EndTxnMarker(batch.TxnMarker{ProducerID: 3, Commit: true}))

	dir := filepath.Join(t.TempDir(), "log", "orders-0."+strings.Repeat("0", 32)+"-stray")
	page, err := os.ReadFile("../../../docs/operations.md")
	e2ekit.NoError(t, err, os.MkdirAll(dir, 0o755), os.WriteFile(files.SegmentPath(dir, 500, files.SuffixLog), log, 0o644))
	block := regexp.MustCompile("(?s)## Recover records from a stray log.*?```sh\n(.*?)```").FindSubmatch(page)[1]
	printedText := s.MustShell(strings.ReplaceAll(string(block), "/var/lib/karst/log", filepath.Dir(dir)))
	e2ekit.RequireText(t, printedText, "15 committed records, 1 aborted, 1 undecided", "offsets 514 to 514")
	var got []*kgo.Record
	for _, r := range s.CommittedRecords("orders-rescued", 0) {
		at := time.UnixMilli(r.Timestamp.UnixMilli())
		got = append(got, &kgo.Record{Timestamp: at, Key: r.Key, Value: r.Value, Headers: r.Headers})
	}
	for i := range want {
		if len(got) != len(want) || !reflect.DeepEqual(got[i], want[i]) {
			t.Fatalf("record %d of %d is not %+v", i, len(got), want[i])
		}
	}
	s.RequireOutput("log dump --undecided "+dir, 10, `"value":"open"`)
}
