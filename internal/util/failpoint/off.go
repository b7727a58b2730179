//go:build !failpoint

// Package failpoint pauses the transaction protocol between two steps, so that a test can kill
// processes at exactly that point. In an ordinary build the compiler removes the calls.
//
// A build with the tag "failpoint" checks the directory named by KARST_TEST_FAILPOINTS. While a
// file STEP.ID exists there, the transactional id ID is paused at that step. Each hit appends one
// byte to STEP.ID.held.
package failpoint

// The steps at which a transaction can be paused. Each partition's marker has its own step, named
// before-marker.TOPIC-PARTITION.
const (
	BeforePrepare  = "before-prepare"  // EndTxn has arrived, nothing is decided
	AfterPrepare   = "after-prepare"   // decided; no response was sent
	BeforeMarkers  = "before-markers"  // decided; no marker was sent
	BeforeComplete = "before-complete" // all markers are written
)

// At blocks for as long as a test pauses the transactional id at the step.
func At(step, id string) {}

// Paused reports whether a test pauses the transactional id at the step.
func Paused(step, id string) bool { return false }

// MarkerPaused reports whether a test holds back the transaction's marker for a partition.
func MarkerPaused(id, topic string, partition int32) bool { return false }
