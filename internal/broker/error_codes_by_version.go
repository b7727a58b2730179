package broker

import (
	"errors"

	"github.com/karstlog/karst/internal/group"
)

// Clients treat a code that they do not expect from an API as fatal. These functions hold the exceptions to errorTable
// that depend on the API and its version.

// codeForVersion returns the error code for err. A request whose version is below first gets the
// older code that its client understands.
func codeForVersion(err error, version, first int16) int16 {
	if version < first {
		return codeForOldClients(err)
	}
	return codeOf(err)
}

func produceCode(err error, version int16) int16 {
	code := codeForVersion(err, version, 4)
	if code == codeConcurrentTxns && version < txnVersion2 {
		return codeNotEnoughReplicas
	}
	return code
}

// endTxnCode gives clients that predate TRANSACTION_ABORTABLE the only code that makes them abort
// the transaction and continue (KIP-360).
func endTxnCode(err error, version int16) int16 {
	if codeOf(err) == codeTransactionAbortable {
		return codeForVersion(err, version, 4)
	}
	return codeForVersion(err, version, 2)
}

func listOffsetsCode(err error, version int16) int16 {
	code := codeForVersion(err, version, 4)
	if code == codeOffsetNotAvailable && version < 5 { // KIP-207
		return codeLeaderNotAvailable
	}
	return code
}

func offsetFetchCode(err error) int16 {
	code := codeOf(err)
	if code == codeNoCoordinator { // fatal for Java consumers before 3.9
		return codeNotCoordinator
	}
	return code
}

func txnOffsetCommitCode(err error, version int16) int16 {
	if errors.Is(err, group.ErrGenerationWithoutGroup) || errors.Is(err, group.ErrStaleEpoch) {
		return codeForVersion(err, version, 6)
	}
	code := codeOf(err)
	if code == codeConcurrentTxns && version < 5 {
		code = codeLoading
	}
	if code == codeLoading && version < 2 { // KAFKA-7296
		code = codeNoCoordinator
	}
	return code
}

// heartbeatCode reports success while the coordinator loads, because sarama and kafkajs would
// otherwise leave the group. The member's session restarts after the load, and its next heartbeat
// gets the real result.
func heartbeatCode(err error) int16 {
	code := codeOf(err)
	if code == codeLoading {
		return codeNone
	}
	return code
}
