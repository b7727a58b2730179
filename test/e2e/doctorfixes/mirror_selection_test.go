package doctorfixes

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/karstlog/karst/test/internal/proc"
)

func TestMirrorFixesExcludeATopicAndMirrorTheSchemas(t *testing.T) {
	source, here := startMirror(t)
	schema := filepath.Join(t.TempDir(), "schema.avsc")
	here.must(os.WriteFile(schema, []byte(`{"type":"record","name":"A","fields":[]}`), 0o600))
	here.await("schema register trial-value "+schema, "")
	source.await("schema register real-value "+schema, "")

	here.requireText(here.AwaitFinding("mirror-topic-uncopied").Evidence, "kctl schema release")
	_, printed, status := here.Kctl("mirror", "status", "--wait", "--", "-old")
	if status != 7 {
		t.Errorf("waiting for the mirror ends with status %d: %s", status, printed)
	}
	here.ApplyDoctorFix("mirror-topic-uncopied")
	here.await("mirror status --wait -- -old", "caught up")

	here.ApplyDoctorFixWith("mirror-schemas-differ", func(f proc.Finding) {
		here.RunFixCommands(f)
		here.kctl("mirror alter --exclude-topics __.* -- -old")
	})
	here.await("schema list", "real-value")
	requireMirroring(source, here, "-a.b", "a")
	here.awaitNoFindings()
}

func TestAccidentalTrimIsStoppedBeforeItIsMirrored(t *testing.T) {
	source, here := startMirror(t)
	source.kctl("topic trim --before-offset end --yes -- -a.b")
	here.requireText(here.ApplyDoctorFix("mirror-deletion-pending").Evidence, "deleted 1 record")
	here.ApplyDoctorFixWith("mirror-paused", func(f proc.Finding) { here.RunFixCommands(f, "failover") })
	here.awaitRecords("-a.b", "a")
	requireMirroring(source, here, "-axb", "a")
	here.awaitNoFindings()
}
