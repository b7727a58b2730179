package subprocess

import (
	"os/exec"
	"strconv"
	"syscall"
)

const groupIDValidAfterExit = false

// newSession leaves the process attached to the console, from which it receives Ctrl-C directly.
func newSession() *syscall.SysProcAttr { return nil }

func signalGroup(pid int, sig syscall.Signal) {
	if sig == syscall.SIGKILL {
		_ = exec.Command("taskkill", "/T", "/F", "/PID", strconv.Itoa(pid)).Run() // the program may have ended
	}
}
