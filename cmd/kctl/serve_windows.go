package main

import (
	"errors"
	"os"
	"syscall"
)

// The broker does not run on Windows; see serve_unix.go.

func dropRoot([]string) error { return nil }

func detached() *syscall.SysProcAttr { return nil }

func holdLock(*os.File) error { return errors.ErrUnsupported }

func lockHolder(string) (pid int, held bool) { return 0, false }
