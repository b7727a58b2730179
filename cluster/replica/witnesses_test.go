package replica

import (
	"errors"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/mark"
)

func TestOnlyAWholeLogOfTheSameDiskIsAWitness(t *testing.T) {
	for name, c := range map[string]struct {
		mark                              mark.Mark
		otherRun, powerCut, synced, tells bool
	}{
		"whole":                      {tells: true},
		"marked":                     {mark: mark.Mark{Causes: mark.Salvaged}},
		"has followed":               {mark: mark.Mark{Break: mark.Break{Epoch: 7}}},
		"of another run":             {otherRun: true},
		"after power loss":           {powerCut: true},
		"synced before a power loss": {powerCut: true, synced: true, tells: true},
	} {
		s := newSite(t, vfs.NewMem(1))
		s.register()
		q := WitnessRequest{TopicID: s.topic("t", 1, nil), Elected: 7, Incarnation: s.dirs.Start().Incarnation.String()}
		if c.otherRun {
			q.Incarnation = newID().String()
		}
		s.put("t", 0, 3)
		p := s.get("t", 0)
		if err := p.log.ChangeMark(c.mark.Merge); err != nil {
			t.Fatal(err)
		}
		s.env.powerCut, s.env.syncedBefore.Default = c.powerCut, c.synced
		p.noteFormerEnd(&noRole, &metadata.Partition{ISR: []metadata.BrokerID{2}})
		last, err := s.EndInSync(q)
		if errors.Is(err, ErrCannotTell) == c.tells || c.tells && !p.hasRecordsUpTo(last, 3) {
			t.Errorf("%s: %+v, %v", name, last, err)
		}
		if p.hasRecordsUpTo(partition.EpochEnd{Epoch: last.Epoch, End: 4}, 3) {
			t.Errorf("%s: a longer log disproves the loss", name)
		}
	}
}
