package main

import (
	"runtime/debug"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

func TestEveryBuildHasAVersion(t *testing.T) {
	const dev, hash = nextVersion + "-dev", "0123456789ab"
	for _, c := range []struct{ linked, module, version, commit string }{
		{"", "", dev, "unknown"},
		{"", "(devel)", dev, "unknown"},
		{"", "v0.0.0-20260131140000-" + hash, dev, hash},
		{"", "v1.2.4-0.20260131140000-" + hash + "+dirty", dev, hash},
		{"", "v1.2.3", "1.2.3", "unknown"},
		{"", "v1.2.3-rc.1", "1.2.3-rc.1", "unknown"},
		{"v1.2.3", "(devel)", "1.2.3", "unknown"},
		{"1.2.3", "v0.0.0-20260131140000-" + hash, "1.2.3", hash},
	} {
		got := describeBuild(ui.BuildInfo{Version: c.linked}, &debug.BuildInfo{Main: debug.Module{Version: c.module}})
		if got.Version != c.version || got.Commit != c.commit {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
