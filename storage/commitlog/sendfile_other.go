//go:build !linux

package commitlog

import (
	"errors"
	"net"
	"os"
)

// sendfile is used only on Linux. Elsewhere the caller copies.
func sendfile(*net.TCPConn, *os.File, int64, int) (int64, error) { return 0, errors.ErrUnsupported }
