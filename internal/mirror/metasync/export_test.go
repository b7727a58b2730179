package metasync

// CommitCopiedOffsets handles a MirrorGroupOffsetsRPC request as the group coordinator does.
var CommitCopiedOffsets = (*Service).commitCopiedOffsets
