package kafkaimport

import "github.com/karstlog/karst/internal/util/vfs"

// hasRecordLock is false: on Windows, only a dry run is possible.
func hasRecordLock(vfs.FS, string) bool { return false }
