package owner

import "io/fs"

// identityOf has nothing to say on Windows, which has no root.
func identityOf(fs.FileInfo) identity { return identity{} }
