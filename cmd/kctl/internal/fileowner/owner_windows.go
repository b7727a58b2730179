package fileowner

import "io/fs"

// statOf returns the zero value on Windows, which has no root user.
func statOf(fs.FileInfo) fileStat { return fileStat{} }
