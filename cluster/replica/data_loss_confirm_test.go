package replica

import (
	"errors"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/incomplete"
)

func TestFormerLogEndRequiresCompleteLogOnSameDisk(t *testing.T) {
	for name, c := range map[string]struct {
		mark                                  incomplete.Mark
		otherRun, powerLoss, synced, responds bool
	}{
		"whole":                      {responds: true},
		"marked":                     {mark: incomplete.Mark{Causes: incomplete.CauseJournalSalvaged}},
		"has followed":               {mark: incomplete.Mark{LossPoint: incomplete.LossPoint{Epoch: 7}}},
		"of another run":             {otherRun: true},
		"after power loss":           {powerLoss: true},
		"synced before a power loss": {powerLoss: true, synced: true, responds: true},
	} {
		s := newTestBroker(t, vfs.NewMem(1))
		s.register()
		q := PreElectionLogEndRequest{TopicID: s.topic("t", 1, nil), Elected: 7, Incarnation: s.dirs.BrokerRunHistory().Incarnation.String()}
		if c.otherRun {
			q.Incarnation = newID().String()
		}
		s.put("t", 0, 3)
		p := s.get("t", 0)
		if err := p.log.UpdateIncompleteMark(c.mark.Merge); err != nil {
			t.Fatal(err)
		}
		s.env.powerLoss, s.env.syncedBefore.Default = c.powerLoss, c.synced
		p.noteFormerEnd(&noRole, &metadata.Partition{ISR: []metadata.BrokerID{2}})
		last, err := s.PreElectionLogEnd(q)
		if errors.Is(err, ErrLogInfoUnavailable) == c.responds || c.responds && !p.hasRecordsUpTo(last, 3) {
			t.Errorf("%s: %+v, %v", name, last, err)
		}
		if p.hasRecordsUpTo(replication.EpochEnd{Epoch: last.Epoch, End: 4}, 3) {
			t.Errorf("%s: a longer log disproves the loss", name)
		}
	}
}
