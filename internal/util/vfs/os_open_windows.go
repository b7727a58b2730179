package vfs

import (
	"io/fs"
	"os"
)

const onlyDirectory = 0

func open(name string, flag int, perm fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, perm)
}

// GrowDescriptorTable does nothing.
func GrowDescriptorTable(int) {}
