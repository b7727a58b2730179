package s3test

import "syscall"

// diesWithTest makes the kernel end a child process when the test process ends. That also covers a
// test that is killed or times out, and so runs no cleanup.
func diesWithTest() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
