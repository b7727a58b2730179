package objstore

import "github.com/karstlog/karst/internal/util/vfs"

// NewDirOn is NewDir on another file system.
func NewDirOn(fsys vfs.FS, root string) *Dir {
	d := NewDir(root)
	d.fs = fsys
	return d
}

// Sizes that the tests cross.
const ChunkBytes, EncryptedChunkBytes, UploadSlots = chunkBytes, encryptedChunkBytes, uploadSlots
