package extras

// CommitCopiedOffsets handles a CopyOffsets request as the group coordinator does.
var CommitCopiedOffsets = (*Service).commitCopiedOffsets
