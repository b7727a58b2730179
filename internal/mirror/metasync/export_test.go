package metasync

// CommitCopiedOffsets handles a MirrorOffsets request as the group coordinator does.
var CommitCopiedOffsets = (*Service).commitCopiedOffsets
