package main

import (
	"os"
	"runtime"
	"runtime/debug"
)

// delayFirstCollection moves the first garbage collection from a heap of 4 MiB to one of 12. A
// start allocates less and keeps most of it, so collecting would cost a tenth of its time in vain.
func delayFirstCollection() {
	if os.Getenv("GOGC") != "" {
		return
	}
	usual := debug.SetGCPercent(300)
	runtime.AddCleanup(new([32]byte), func(percent int) { debug.SetGCPercent(percent) }, usual)
}
