//go:build !linux

package blockdev

// ServeIfChild does nothing, because the devices exist only on Linux.
func ServeIfChild() {}
