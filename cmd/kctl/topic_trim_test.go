package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

func TestShorterRetentionReportsThatBackfillIsFreedLater(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fillAged("t", slices.Repeat([]int{5}, 300)...)
	w.expect("topic alter t -c retention.ms=2d --dry-run", 0, "up to 300 records",
		`frees 0 ?B per replica, and another 3\d\d(\.\d+)? ?KiB of recently written records within`)
}

func TestTrimReportsFreedSpace(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1), karsttest.Topic("table", 1, "cleanup.policy", "compact"))
	w.fill("t", strings.Repeat("x", 1<<19), 4)
	w.commit("g", "t", 0)
	w.expect("topic trim t --before-offset 2 --dry-run", 0, "frees no space")
	w.expect("topic alter t -c retention.bytes=1000 --dry-run", 0, "frees 0 ?B per replica")
	w.expect("topic trim t --before-offset end --yes", 0, `frees 2(\.0+)? ?MiB`, "file.delete.delay.ms")
	w.waitUntil("the broker reports the space as free", func() bool {
		dirs, err := w.adm.DescribeBrokerLogDirs(t.Context(), 1, kadm.TopicsSet{"t": {0: {}}})
		return err == nil && dirs.Size() == 0
	})
	w.expect("topic trim __consumer_offsets --before-offset end --dry-run", exit.PreconditionFailed, "kctl group delete")
	w.expect("topic trim table --before-offset end --dry-run", exit.PreconditionFailed,
		"kctl topic alter table -c cleanup.policy=compact,delete")
	w.expect("topic alter table -c cleanup.policy=compact,delete", 0)
	w.expect("produce table --gen keys=1", 0)
	w.expect("topic trim table --before-offset end --yes", 0, "done")
}

func TestLowerRetentionCountsSmallOldRecordsInFull(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("t", 1, "segment.bytes", "1048576"))
	w.fill("t", strings.Repeat("x", 5000), 100)
	w.fill("t", strings.Repeat("x", 600_000), 3) // a segment each
	w.commit("g", "t", 90)
	w.expect("topic alter t -c retention.bytes=1700000 --dry-run", 0, "up to 100 records", `not yet consumed by group g \(10 records\)`)
}
