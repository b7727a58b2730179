package kafkaimport

import "github.com/karstlog/karst/internal/util/vfs"

// hasRecordLock always returns false, because only a dry run is possible on Windows.
func hasRecordLock(vfs.FS, string) bool { return false }
