package launch

import (
	"errors"
	"os"
	"syscall"
)

// The broker does not run on Windows; see launch_unix.go.

func dropRoot([]string) error { return nil }

func DetachedProcAttr() *syscall.SysProcAttr { return nil }

func HoldLock(*os.File) error { return errors.ErrUnsupported }

func LockHolder(string) (pid int, held bool) { return 0, false }
