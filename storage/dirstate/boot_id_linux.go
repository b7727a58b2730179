package dirstate

import (
	"os"
	"strings"
)

// kernelBootID is the id that Linux generates at each boot; empty where there is none.
func kernelBootID() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}
