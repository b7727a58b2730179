//go:build unix

package subprocess

import "syscall"

// groupIDValidAfterExit indicates that the process id of a program that has exited can still be
// used to signal its children.
const groupIDValidAfterExit = true

// newSession starts a process in a new session, and thus in its own process group. Within the
// terminal's session it would be a background group, which is silently stopped when it prompts for
// a password.
func newSession() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

func signalGroup(pid int, sig syscall.Signal) {
	_ = syscall.Kill(-pid, sig) // the group may have ended
}
