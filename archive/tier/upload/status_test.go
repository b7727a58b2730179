package upload

import (
	"testing"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/private"
)

func TestHaltedBrokerReportsTheCause(t *testing.T) {
	for _, c := range []struct {
		halt func(*rig)
		want private.Cause
	}{
		{func(r *rig) { r.store.SetRaw(archive.OwnerKey, []byte("x")) }, ""},
		{
			func(r *rig) { r.store.SetRaw(archive.OwnerKey, archive.Owner{Generation: 2}.Encode()) },
			private.CauseStoreUnclaimed,
		},
		{func(r *rig) { r.change(metadata.ReleaseClaim{}) }, private.CauseStoreUnclaimed},
		{func(r *rig) {
			cancelled := metadata.Restore{Whole: true, Generation: 1, Phase: metadata.RestoreCancelled}
			r.change(metadata.AlterRestore{Restore: cancelled, With: []metadata.Command{metadata.ReleaseClaim{}}})
		}, private.CauseTakeOverCancelled},
	} {
		withRig(t, func(t *testing.T, r *rig) {
			c.halt(r)
			pass(2 * time.Minute)
			a := r.Status(private.ArchiveRequest{})
			if a.Halted == "" || a.HaltedBy != c.want {
				t.Errorf("%q has the cause %q, want %q", a.Halted, a.HaltedBy, c.want)
			}
			if c.want != "" && !private.Cause("").Is(c.want, a.Halted) {
				t.Errorf("the previous release does not recognize %q as %s", a.Halted, c.want)
			}
		})
	}
}
