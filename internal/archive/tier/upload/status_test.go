package upload

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestHaltedBrokerReportsTheCause(t *testing.T) {
	for _, c := range []struct {
		halt func(*fixture)
		want kctlmsg.Cause
	}{
		{func(r *fixture) { r.store.SetRawObject(archive.OwnerKey, []byte("x")) }, ""},
		{
			func(r *fixture) { r.store.SetRawObject(archive.OwnerKey, archive.StoreOwner{Generation: 2}.Encode()) },
			kctlmsg.CauseStoreUnclaimed,
		},
		{func(r *fixture) { r.change(metadata.ReleaseStoreOwnership{}) }, kctlmsg.CauseStoreUnclaimed},
		{func(r *fixture) {
			cancelled := metadata.Restore{WholeCluster: true, Generation: 1, Phase: metadata.RestorePhaseCancelled}
			r.change(metadata.AlterRestore{Restore: cancelled, With: []metadata.Command{metadata.ReleaseStoreOwnership{}}})
		}, kctlmsg.CauseTakeOverCancelled},
	} {
		withFixture(t, func(t *testing.T, r *fixture) {
			c.halt(r)
			pass(2 * time.Minute)
			a := r.Status(kctlmsg.DescribeArchiveRequest{})
			if a.HaltReason == "" || a.HaltCause != c.want {
				t.Errorf("%q has the cause %q, want %q", a.HaltReason, a.HaltCause, c.want)
			}
			if c.want != "" && !kctlmsg.Cause("").Is(c.want, a.HaltReason) {
				t.Errorf("the previous release does not recognize %q as %s", a.HaltReason, c.want)
			}
		})
	}
}
