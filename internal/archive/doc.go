// Package archive defines the formats of the objects that tiered storage and backups keep in an
// object store, and decides what to upload, merge, expire and delete. It does no I/O, so the
// simulator runs the same code as the broker. object_framing.go documents the byte layouts.
//
// # Terms
//
// This package and its subpackages use these terms:
//
//   - The store is a directory, or a prefix in an S3 bucket. A partition's archive is the part of
//     its log that is in the store.
//   - The image is the cluster's metadata at one index of the Raft log (metadata.Image).
//   - A data object holds consecutive record batches of one partition. Its key ends in ".piece".
//   - A catalog is an object that lists the data objects of one partition.
//   - An archive pointer is the entry in the image that references a partition's current catalog
//     (metadata.ArchivePointer).
//   - A backup is one object that holds an image and, for each backed-up partition, a backup range:
//     a range of offsets and an archive pointer. Its key ends in ".point".
//   - The owner object identifies the one cluster that may write to the store. The claim is that
//     cluster's own record of its ownership (metadata.StoreOwnership). The generation is a number that
//     increases each time a cluster takes ownership.
//   - A stamp is a generation and a Raft index. It is part of the name of every data object,
//     catalog and backup, and orders them without a clock.
//   - Garbage collection (GC) deletes the objects that no topic or backup needs. Settings call it
//     "sweep".
//   - The integrity check finds objects that are needed but missing or corrupt, and repairs them.
//
// # Design
//
//   - Tiered storage and backups share the same objects, so a record is uploaded once.
//   - The image holds only one pointer per partition. As a result, the image does not grow with the
//     archive, no metadata topic has to be loaded, and every replica knows what is archived.
//   - An object name is never reused for different content, and an upload takes effect only when
//     its pointer is committed. The upload of a deposed leader is therefore just garbage.
//   - A data object covers a range of offsets rather than a segment, because replicas roll segments
//     at different offsets and a backup cannot wait for a roll.
//   - Only the controller deletes objects. It follows a single rule, and keeps whatever it cannot
//     read, because no replica can repair a wrong deletion.
package archive
