package fileowner

import "io/fs"

// statOf has nothing to say on Windows, which has no root.
func statOf(fs.FileInfo) fileStat { return fileStat{} }
