package kctlmsg

import "testing"

func TestOnlyARealDryRunIsReadOnly(t *testing.T) {
	const body = `{"dry_run":true,"paths":["p"]}`
	for key, want := range map[int16]bool{Drain.key: true, DeleteBackup.key: true, Prune.key: false, RevokeKey: false} {
		if got := EffectOf(key, []byte(body)).ReadOnly; got != want {
			t.Errorf("request %d only looks: %t", key, got)
		}
	}
}
