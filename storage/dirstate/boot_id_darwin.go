package dirstate

import "golang.org/x/sys/unix"

// kernelBootID is the id that macOS generates at each boot; empty if it cannot be read.
func kernelBootID() string {
	id, _ := unix.Sysctl("kern.bootsessionuuid")
	return id
}
