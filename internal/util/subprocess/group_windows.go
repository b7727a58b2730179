package subprocess

import (
	"os/exec"
	"strconv"
	"syscall"
)

const groupIDValidAfterExit = false

// newSession leaves a process at the console, from which it gets Ctrl-C itself.
func newSession() *syscall.SysProcAttr { return nil }

func signalGroup(pid int, sig syscall.Signal) {
	if sig == syscall.SIGKILL {
		_ = exec.Command("taskkill", "/T", "/F", "/PID", strconv.Itoa(pid)).Run() // the program may have ended
	}
}
