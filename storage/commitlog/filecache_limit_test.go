package commitlog

import (
	"io"
	"testing"
)

func TestFileCacheEvictionAvoidsRepeatedFullScans(t *testing.T) {
	const limit = 2000
	c, visits := NewFileCache(limit), 0
	for range 2 * limit {
		r := newResource[io.Closer](c, nil)
		r.dirty = func() bool { visits++; return true }
		r.adopt(io.NopCloser(nil))
	}
	if c.OpenCount() != limit || visits/limit > 4*shortSearch {
		t.Errorf("%d files are open, after %d visits for each eviction", c.OpenCount(), visits/limit)
	}
	c.SetMax(100)
	if c.OpenCount() > 100 {
		t.Errorf("%d files are open under a limit of 100", c.OpenCount())
	}
}
