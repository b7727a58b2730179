package commitlog_test

import (
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/inspect"
)

func TestMain(m *testing.M) {
	commitlog.DeepVerify = func(fsys vfs.FS, dir string) (int64, map[string]string, error) {
		r, err := inspect.Verify(fsys, dir, inspect.VerifyOptions{Deep: true})
		problems := map[string]string{}
		for _, p := range r.Problems {
			problems[p.File] = p.Reason
		}
		return r.End, problems, err
	}
	m.Run()
}
