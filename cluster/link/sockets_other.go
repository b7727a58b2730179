//go:build !linux && !darwin && !windows

package link

import "errors"

func limitRetransmission(uintptr, int) error { return errors.ErrUnsupported }
