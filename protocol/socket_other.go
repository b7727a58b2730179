//go:build !unix

package protocol

import "errors"

// rawSockets is false: connections are read and written through net.Conn, and the functions below are never called.
const rawSockets = false

func readSocket(uintptr, []byte) (int, error) { return 0, errors.ErrUnsupported }

func writeMore(uintptr, []byte) (int, error) { return 0, errors.ErrUnsupported }

const msgMore = 0

func writeVectored(uintptr, [][]byte, int) (int, error) { return 0, errors.ErrUnsupported }

func peerClosed(uintptr) bool { return false }

func queuedBytes(uintptr) (int, error) { return 0, errors.ErrUnsupported }

func makeRoomFor(uintptr, int) {}

func setLowWater(uintptr, int) {}

func lowWaterReached(uintptr) bool { return true }
