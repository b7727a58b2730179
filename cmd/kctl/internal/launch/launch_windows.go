package launch

import (
	"errors"
	"os"
	"syscall"
)

// The broker does not run on Windows; see launch_unix.go.

func dropRoot([]string) error { return nil }

func DetachedProcAttr() *syscall.SysProcAttr { return nil }

func LockFile(*os.File) error { return errors.ErrUnsupported }

func FileLockHolder(string) (pid int, held bool) { return 0, false }
