package memory

import (
	"math"
	"runtime"
	"runtime/metrics"
)

// GCSoftLimit returns the memory limit to set in Go's runtime so that the process stays below
// limit. The runtime's limit is soft: the heap keeps growing while a garbage collection runs.
func GCSoftLimit(limit int64) int64 { return limit - limit/8 }

// RuntimeLimit is the limit that Go's runtime has now, or 0 if it has none.
func RuntimeLimit() int64 {
	if limit := readRuntimeMetric("/gc/gomemlimit:bytes"); limit < math.MaxInt64 {
		return int64(limit)
	}
	return 0
}

// LiveHeap returns the number of bytes that the last garbage collection found in use.
func LiveHeap() int64 { return int64(readRuntimeMetric("/gc/heap/live:bytes")) }

// AllocateLarge returns a buffer of many megabytes. A released buffer occupies memory until it is
// collected, and the runtime starts to collect only after an allocation has passed its limit. So
// AllocateLarge collects first when the heap is near that limit.
func AllocateLarge(n int) []byte {
	if limit := RuntimeLimit(); limit > 0 &&
		int64(readRuntimeMetric("/memory/classes/heap/objects:bytes"))+int64(n) > limit/8*7 {
		runtime.GC()
	}
	return make([]byte, n)
}

func readRuntimeMetric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
