package storage

import "time"

// Only a broker needs these functions, and no broker runs on Windows.
func timeSuspended() time.Duration { return 0 }
func systemDiskFault(error) bool   { return false }
