//go:build !linux && !darwin && !windows

package deadpeer

import "errors"

func limitRetransmission(uintptr, int) error { return errors.ErrUnsupported }
