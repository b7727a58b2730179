package replica

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/vfs"
)

// One batch with too high an epoch may be damage. Two show that the metadata is older.
func TestLogAheadOfTheMetadataIsKept(t *testing.T) {
	for batches := 1; batches <= 2; batches++ {
		s := newSite(t, vfs.NewMem(1))
		s.register()
		s.topic("t", 1, nil)
		older := s.im
		for range 5 {
			s.register()
		}
		for range batches {
			s.put("t", 0, 1)
		}
		s.im = older
		s.restart()
		problems, p := s.Problems(), s.get("t", 0)
		if len(problems) != 1 || (problems[0].Damage != nil) != (batches == 1) ||
			batches == 2 && !strings.Contains(problems[0].Unopened.Error(), "kctl cluster recover") {
			t.Fatalf("%d batches: %+v", batches, problems)
		}
		m := p.role.Load().meta
		m.Leader, m.ISR = 2, []metadata.BrokerID{2}
		p.Become(m)
		for _, p := range s.findFailures().damaged {
			if err := s.replaceDamagedLog(t.Context(), p); err != nil {
				t.Fatal(err)
			}
		}
		told := false
		for _, l := range s.dirs.Losses() {
			told = told || strings.Contains(l.Why, "forgotten")
		}
		if strays := s.Strays(); len(strays) != 1 || !strays[0].Kept || told != (batches == 2) {
			t.Errorf("%d batches: the strays %+v, and the losses %+v", batches, strays, s.dirs.Losses())
		}
	}
}
