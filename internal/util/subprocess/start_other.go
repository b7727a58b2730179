//go:build !linux

package subprocess

import (
	"os"
	"syscall"
)

func programAttributes() *syscall.SysProcAttr { return newSession() }

func tempInputFile() (f *os.File, discard func(), err error) {
	if f, err = os.CreateTemp("", "kctl-input-"); err != nil {
		return nil, nil, err
	}
	named := os.Remove(f.Name()) != nil // Windows cannot remove an open file
	return f, func() {
		_ = f.Close()
		if named {
			_ = os.Remove(f.Name())
		}
	}, nil
}
