//go:build unix

package subprocess

import "syscall"

// groupIDValidAfterExit says that the id of an ended program still leads to its children.
const groupIDValidAfterExit = true

// newSession gives a process its own group. In the terminal's session that would be a background
// group, which is stopped without a word when it asks for a password.
func newSession() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

func signalGroup(pid int, sig syscall.Signal) {
	_ = syscall.Kill(-pid, sig) // the group may have ended
}
