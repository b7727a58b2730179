package mirror

import (
	"testing"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// failedBackPrimary returns a primary cluster that has adopted the topic a. The setting change in
// mistake was pending at the failover. Afterwards, late was applied on the standby, and corrected
// on the primary.
func failedBackPrimary(t *testing.T, first, mistake, late, corrected string) *fakeCluster {
	main, standby := twoSites(t, first)
	standby.mirrorFrom(main, "")
	main.alter(mistake)
	standby.read(main)
	standby.poll()
	standby.end(false)
	standby.alter(late)
	main.alter(corrected)
	main.mirrorFrom(standby, "")
	return main
}

func (c *fakeCluster) wantRetentionNotes(start int64, rejects bool, want ...string) {
	c.t.Helper()
	c.poll()
	progress := ProgressMap{a0: {Known: true, Verified: true, Epoch: 1, Start: start}}
	for _, choice := range []kctlmsg.PendingDeletionPolicy{kctlmsg.PendingDeletionApplyUnlessEmptying, kctlmsg.PendingDeletionApply} {
		notes, err := c.target().CheckAdoptedRetention(choice, progress)
		wantNotes(c.t, notes, want...)
		if (err != nil) != (rejects && choice != kctlmsg.PendingDeletionApply) {
			c.t.Errorf("with the choice %q: %v", choice, err)
		}
	}
}

func TestFailbackWithStricterRetentionNeedsConfirmation(t *testing.T) {
	const compact, plain, caveat = "cleanup.policy=compact", "cleanup.policy=delete", "compaction in this cluster may have removed"
	failedBackPrimary(t, plain, "", "", "").wantRetentionNotes(3, false)
	failedBackPrimary(t, compact, "retention.ms=5", "", "").wantRetentionNotes(3, false)
	failedBackPrimary(t, "", compact, plain, "").wantRetentionNotes(0, true, caveat)

	for _, corrected := range []string{"", plain} {
		main := failedBackPrimary(t, "", compact, "", corrected)
		main.wantRetentionNotes(0, true,
			"-c retention.ms=-1` against this cluster before the cutover; compaction in this cluster may already have removed")
		main.alter(plain + " retention.ms=-1")
		main.wantRetentionNotes(0, true, caveat)
	}
	failedBackPrimary(t, plain+" retention.ms=-1", compact, "", plain).wantRetentionNotes(0, true, caveat)

	for mistake, advice := range map[string]string{
		"retention.ms=5": "retention.ms=604800000", "retention.bytes=1": "retention.bytes=-1",
	} {
		main := failedBackPrimary(t, "", mistake, "", "")
		main.wantRetentionNotes(0, false, "still has "+mistake)
		main.wantRetentionNotes(3, true, "`kctl topic alter a -c "+advice+"`")
		main.alter(advice)
		main.wantRetentionNotes(0, false)
	}
}

func TestCutoverReportsRemainingGuardSettings(t *testing.T) {
	const compact, plain = "cleanup.policy=compact", "cleanup.policy=delete"
	for _, c := range []*fakeCluster{failedBackPrimary(t, "", compact, plain, ""), failedBackPrimary(t, compact, "", plain, "")} {
		wantNotes(t, c.do(c.target().StartCutover(c.now, false, 0)).Notes, "keeps retention.ms=-1, which a mirror set automatically")
	}
}

func TestFailbackDoesNotCombineConflictingSettings(t *testing.T) {
	const tiered = "local.retention.ms=50 remote.storage.enable=true"
	for late, want := range map[string]string{"cleanup.policy=compact": "-1", "retention.ms=5": "100"} {
		main := failedBackPrimary(t, "retention.ms=100", "", late, tiered)
		main.end(true)
		main.wantSettings("a", "cleanup.policy=", "retention.ms="+want)
	}
}

func TestOnlyTheRetentionThatConflictsIsSkipped(t *testing.T) {
	local := config.Layers{
		Static: map[string]string{"karst.store": "file:///store"},
		Topic:  map[string]string{"remote.storage.enable": "true", "local.retention.ms": "50"},
	}
	for value, conflicts := range map[string]bool{"49": true, "50": false} {
		want := map[string]string{retentionMs: value, "segment.ms": "7"}
		skipped := dropConflicts(want, local)
		if _, copied := want[retentionMs]; copied == conflicts || want["segment.ms"] != "7" {
			t.Errorf("retention.ms=%s: the copy gets %v, and skips %q", value, want, skipped)
		}
	}
}
