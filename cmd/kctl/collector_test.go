package main

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

func TestOnlyTheFirstCollectionIsDelayed(t *testing.T) {
	t.Setenv("GOGC", "")
	const usual = 110
	defer debug.SetGCPercent(debug.SetGCPercent(usual))
	delayFirstCollection()
	testkit.Eventually(t, "the collector is as it was", func() bool {
		runtime.GC()
		percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(percent)
		return percent[0].Value.Uint64() == usual
	})
}
