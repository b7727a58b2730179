//go:build failpoint

package failpoint

import (
	"os"
	"path/filepath"
	"strconv"
	"time"
)

const (
	BeforePrepare  = "before-prepare"
	AfterPrepare   = "after-prepare"
	BeforeMarkers  = "before-markers"
	BeforeComplete = "before-complete"
)

// At blocks for as long as a test pauses the transactional id at the step.
func At(step, id string) {
	for Paused(step, id) {
		time.Sleep(5 * time.Millisecond)
	}
}

// Paused reports whether a test pauses the transactional id at the step.
func Paused(step, id string) bool {
	dir := os.Getenv("KARST_TEST_FAILPOINTS")
	if dir == "" {
		return false
	}
	name := filepath.Join(dir, step+"."+id)
	if _, err := os.Stat(name); err != nil {
		return false
	}
	f, err := os.OpenFile(name+".held", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = f.Write([]byte{'x'})
	return err == nil
}

// MarkerPaused reports whether a test holds back the transaction's marker for a partition.
func MarkerPaused(id, topic string, partition int32) bool {
	return Paused("before-marker."+topic+"-"+strconv.Itoa(int(partition)), id)
}
