// Package archive has the formats of the objects that tiering and backups keep in an object store,
// and the decisions about them: what to upload, merge, expire and delete. It does no I/O, so the
// simulator runs the same code as the broker. frame.go has the bytes.
//
// All packages in this folder use these terms:
//
//   - The store is a directory, or a prefix in an S3 bucket. A partition's archive is the part of
//     its log that is in the store.
//   - The image is the cluster's metadata at one index of the Raft log (metadata.Image).
//   - A piece is an object with consecutive batches of one partition.
//   - A catalog is an object that lists the pieces of one partition.
//   - A pointer is the image's entry that names a partition's current catalog (metadata.ArchivePointer).
//   - A cut is the set of offsets, one for each partition, at which a backup ends.
//   - A point, short for restore point, is the object that makes up one backup. It holds an image,
//     and for each backed-up partition the offset of the cut and a pointer.
//   - The owner object names the one cluster that may write to the store. The claim is that
//     cluster's own record of its ownership (metadata.StoreOwnership). The generation is a number that rises
//     each time a cluster takes the ownership.
//   - A stamp is a generation and a Raft index. It is part of the name of every piece, catalog and
//     point, and orders them without a clock.
//   - The sweep is the garbage collection of the store.
//   - The audit is the search for objects that are needed and lost, and their mending.
//
// The design has these reasons:
//
//   - Tiering and backups use the same objects, so a record is uploaded once.
//   - The image holds only one pointer for each partition. So the image does not grow with the
//     archive, no metadata topic must load, and every replica knows what is archived.
//   - No name ever has two contents, and only the commit of a pointer makes an upload count. The
//     upload of a deposed leader is therefore only garbage.
//   - A piece is a range of offsets and not a segment, because replicas roll at different offsets
//     and a backup cannot wait for a roll.
//   - Only the controller deletes objects, by one rule, and it keeps what it cannot read. A wrong
//     deletion is the one loss that no replica repairs.
package archive
