package storage

import (
	"testing"

	"github.com/karstlog/karst/internal/vfs"
)

func TestMain(m *testing.M) {
	DeepVerify = func(fsys vfs.FS, dir string) (int64, map[string]string, error) {
		r, err := Verify(fsys, dir, VerifyOptions{Deep: true})
		problems := map[string]string{}
		for _, p := range r.Problems {
			problems[p.File] = p.Reason
		}
		return r.End, problems, err
	}
	m.Run()
}
