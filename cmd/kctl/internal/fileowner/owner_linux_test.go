package fileowner

import (
	"errors"
	"os"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

func TestRestoreOwnerChangesOnlyNewFilesInAnotherUsersDirectory(t *testing.T) {
	testkit.NeedsRoot(t)
	const user = 4711
	t.Chdir(t.TempDir())
	write := func(name string) error { return os.WriteFile(name, nil, 0o600) }
	err := errors.Join(os.MkdirAll("data/roots", 0o700), os.Chown("data", user, user), os.Symlink("data", "link"),
		os.Mkdir("other", 0o700), os.Chown("other", user, user), os.Symlink("../other", "data/out"),
		write("data/old"), write("data/replaced"), write("secret"))
	var w Tracker
	w.TrackDirs("link")
	err = errors.Join(err, os.Mkdir("data/dir", 0o700), write("data/dir/new"), write("data/roots/new"),
		write("data/out/new"), os.Link("secret", "data/secret"),
		write("data/tmp"), os.Rename("data/tmp", "data/replaced"), w.RestoreOwner())
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int{
		"data/dir": user, "data/dir/new": user, "data/replaced": user,
		"data/old": 0, "data/roots": 0, "data/roots/new": 0, "other/new": 0, "secret": 0,
	} {
		if info, err := os.Lstat(name); err != nil {
			t.Error(err)
		} else if got := statOf(info).uid; got != want {
			t.Errorf("%s belongs to %d, not to %d", name, got, want)
		}
	}
}
