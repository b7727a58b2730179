package replica

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
)

// One batch with too high an epoch may be corruption. Two show that the metadata is older than the
// log.
func TestLogAheadOfTheMetadataIsKept(t *testing.T) {
	for batches := 1; batches <= 2; batches++ {
		s := newTestBroker(t, vfs.NewMem(1))
		s.register()
		s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}},
			metadata.CreateTopic{ID: newID(), Name: "t", Partitions: [][]metadata.BrokerID{{2, 1}}})
		log := s.get("t", 0).log
		if err := log.SetEpoch(9); err != nil {
			t.Fatal(err)
		}
		for offset := range int64(batches) {
			if _, err := log.AppendAsFollower(9, batch.NewGapFiller(offset, offset+1, 9)); err != nil {
				t.Fatal(err)
			}
		}
		s.restart()
		problems := s.Problems()
		if len(problems) != 1 || (problems[0].Corruption != nil) != (batches == 1) ||
			batches == 2 && !strings.Contains(problems[0].OpenErr.Error(), "kctl cluster recover") {
			t.Fatalf("%d batches: %+v", batches, problems)
		}
		for _, p := range s.findFailures().corrupt {
			if err := s.rebuildCorruptLog(t.Context(), p); err != nil {
				t.Fatal(err)
			}
		}
		if strays := s.StrayLogs(); len(strays) != 1 || !strays[0].HasKeepFile || len(s.dirs.LossReports()) != batches-1 {
			t.Errorf("%d batches: the strays %+v, and the losses %+v", batches, strays, s.dirs.LossReports())
		}
	}
}
