//go:build !linux

package s3test

import "syscall"

func diesWithTest() *syscall.SysProcAttr { return nil }
