package s3test

import "syscall"

// diesWithTest ends a program also when the test is killed or times out, and runs no cleanup.
func diesWithTest() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
