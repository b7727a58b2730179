package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestMirrorCutoverListsWhatItDeletes(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := startMirrorPair(t, karsttest.Topic("kept", 1), karsttest.Topic("emptied", 1), karsttest.Topic("trimmed", 1))
	m.create("")
	for topic, offset := range map[string]string{"kept": "end", "emptied": "end", "trimmed": "2"} {
		m.source.fill(topic, "value", 5)
		m.awaitEnd(topic, 5)
		m.source.expect("topic trim "+topic+" --yes --before-offset "+offset, 0)
	}
	m.expect("mirror cutover old --dry-run", 0, "kept-0 loses 5 offsets starting at offset 0 \\(the entire", "trimmed-0 loses 2")
	m.expect("mirror cutover old", exit.PreconditionFailed, "--keep-records")
	m.expect("mirror cutover old --topics trimmed", 0, "applied: trimmed-0 loses 2 offsets")
	m.expect("mirror cutover old --topics kept --keep-records", 0, "dropped: kept-0 keeps 5 offsets")
	m.expect("mirror cutover old --yes", 0, "applied: emptied-0")
	m.expect("consume kept -s start --exit -o value", 0, `(value\n){5}`)
	m.expect("consume emptied -s start --exit -o value", 0, "!value")
}

func TestMirrorCutoverReportsRecordsThatWereNeverMirrored(t *testing.T) {
	testkit.SlowParallel(t)
	m := startMirrorPair(t, karsttest.Topic("t", 1))
	m.create("")
	m.source.fill("t", "value", 1)
	m.awaitEnd("t", 1)
	end, missed := 1, 0
	m.waitUntil("the copy has missed records", func() bool { // a fetch in flight completes despite the pause
		m.expect("mirror pause old", 0)
		m.source.fill("t", "value", 4)
		end += 4
		m.source.expect(fmt.Sprint("topic trim t --yes --before-offset ", end-2), 0)
		m.expect("mirror resume old", 0)
		m.awaitEnd("t", int64(end))
		missed = end - strings.Count(m.expect("consume t -s start --exit -o jsonl", 0), `"offset":`)
		t.Logf("%d of %d records are missing", missed, end)
		return missed > 0
	})
	m.expect("mirror cutover old --yes", 0, fmt.Sprintf("t is missing %d offsets? that the source deleted", missed))
}
