package advice

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/karstlog/karst/test/internal/proc"
)

func TestMirrorLeavesOutATopicAndTakesTheSchemas(t *testing.T) {
	source, here := startMirror(t)
	schema := filepath.Join(t.TempDir(), "schema.avsc")
	here.must(os.WriteFile(schema, []byte(`{"type":"record","name":"A","fields":[]}`), 0o600))
	here.await("schema register trial-value "+schema, "")
	source.await("schema register real-value "+schema, "")

	here.demandText(here.AwaitFinding("mirror-topic-uncopied").Evidence, "kctl schema release")
	_, said, status := here.Kctl("mirror", "status", "--wait", "--", "-old")
	if status != 7 {
		t.Errorf("waiting for the mirror ends with status %d: %s", status, said)
	}
	here.FollowAdvice("mirror-topic-uncopied")
	here.await("mirror status --wait -- -old", "caught up")

	here.FollowAdviceBy("mirror-schemas-differ", func(f proc.Finding) {
		here.RunAdvice(f)
		here.kctl("mirror alter --exclude-topics __.* -- -old")
	})
	here.await("schema list", "real-value")
	demandCopying(source, here, "-a.b", "a")
	here.awaitSound()
}

func TestMistakenTrimIsStoppedInTime(t *testing.T) {
	source, here := startMirror(t)
	source.kctl("topic trim --before-offset end --yes -- -a.b")
	here.demandText(here.FollowAdvice("mirror-deletion-pending").Evidence, "deleted 1 record")
	here.FollowAdviceBy("mirror-paused", func(f proc.Finding) { here.RunAdvice(f, "failover") })
	here.awaitRecords("-a.b", "a")
	demandCopying(source, here, "-axb", "a")
	here.awaitSound()
}
