package kctlmsg

import "testing"

func TestOnlyARealDryRunIsReadOnly(t *testing.T) {
	const body = `{"dry_run":true,"paths":["p"]}`
	for key, want := range map[int16]bool{
		DrainBroker.key: true, DeleteBackup.key: true, PruneStrayLogs.key: false, RevokePrincipalKey: false,
	} {
		if got := RequestEffectOf(key, []byte(body)).ReadOnly; got != want {
			t.Errorf("request %d only looks: %t", key, got)
		}
	}
}
