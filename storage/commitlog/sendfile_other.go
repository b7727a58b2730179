//go:build !linux

package commitlog

import (
	"net"
	"os"
)

// sendfile is used only on Linux. Elsewhere it sends nothing, so the caller copies the bytes. It
// returns no error, because that would be logged as a limitation of the file system.
func sendfile(*net.TCPConn, *os.File, int64, int) (int64, error) { return 0, nil }
