package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/txn"
)

func TestOutcomeRecoveryTimesOutOnUnreachableLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		c, s := l.join(2, nil)
		at := l.topic("t", 2, 3)[0] // broker 3 does not respond
		part, err := s.set.ByID(at.Topic, 0)
		if err != nil {
			t.Fatal(err)
		}
		const hanging, forgotten = 1, 2
		writeIn(t, part, txn.Producer{ID: hanging})
		writeIn(t, part, txn.Producer{ID: forgotten})
		synctest.Wait()
		c.marker.orphanedAtStartup[openTxn{at, 1, int32(part.EpochAt(1))}] = true
		go c.endOrphanedTxns(t.Context())
		wantOpen := func(id int64, want bool) {
			t.Helper()
			if g, err := part.ProducerTxnState(id); err != nil || g.First >= 0 != want {
				t.Errorf("producer %d stands at %+v, %v", id, g, err)
			}
		}
		time.Sleep(evidenceWait - time.Second)
		wantOpen(forgotten, true)
		time.Sleep(3 * time.Second)
		wantOpen(forgotten, false)
		wantOpen(hanging, true)
	})
}
