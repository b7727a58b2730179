//go:build !linux && !darwin && !windows

package vanish

import "errors"

func limitRetransmission(uintptr, int) error { return errors.ErrUnsupported }
