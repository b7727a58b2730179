package quorum

import (
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

func TestShutdownSnapshotAvoidsLongReplay(t *testing.T) {
	testkit.Slow(t)
	dir := t.TempDir()
	for _, step := range []struct{ from, to, inSnapshot int }{
		{0, 1, 0},
		{1, shutdownSnapshotCommands, shutdownSnapshotCommands},
		{shutdownSnapshotCommands, shutdownSnapshotCommands + 1, shutdownSnapshotCommands},
	} {
		r := start(t, Options{Dir: dir})
		r.create(t, step.from, step.to)
		r.mustStop(t)
		q, err := Open(Options{Dir: dir, LocalID: 1}) // replays nothing before Run
		if err != nil {
			t.Fatal(err)
		}
		if got := q.Image().TopicCount(); got != step.inSnapshot {
			t.Errorf("%d of %d topics are in the snapshot, want %d", got, step.to, step.inSnapshot)
		}
		if err := q.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
