package leash

import (
	"os/exec"
	"strconv"
	"syscall"
)

const groupOutlivesProgram = false

// ownSession leaves a process at the console, from which it gets Ctrl-C itself.
func ownSession() *syscall.SysProcAttr { return nil }

func signalGroup(pid int, sig syscall.Signal) {
	if sig == syscall.SIGKILL {
		_ = exec.Command("taskkill", "/T", "/F", "/PID", strconv.Itoa(pid)).Run() // the program may have ended
	}
}
