package mirror

import (
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/humanize"
)

// Records keep their offsets in a mirror topic, so a group's committed offset needs no translation.
// The only decision is whether it may replace the group's local offset.
//
// An offset that a mirror has written follows the source's, even backwards. An offset that a client
// has committed locally belongs to a consumer that has already migrated to this cluster. It is
// replaced only if the source's offset is higher, or has changed since the last sync. However, an
// offset from before the mirror adopted the topic is stale, because the group has continued at the
// source, so the source's offset replaces it even if it is lower. The caller writes nothing while
// the group has local members, or after the topic's mirroring has ended.

// SourceGroupOffset is a group's position at the source.
type SourceGroupOffset struct {
	group.Position
	// Changed indicates that the position has changed at the source since the local group
	// coordinator last decided whether to copy it.
	Changed bool
}

// WithPosition returns s updated with a position that was just read from the source.
func (s SourceGroupOffset) WithPosition(read group.Position) SourceGroupOffset {
	return SourceGroupOffset{Position: read, Changed: s.Changed || read != s.Position}
}

// LocalGroupOffset is a group's position in this cluster.
type LocalGroupOffset struct {
	group.Position
	Exists       bool
	Copied       bool // the mirror wrote the offset, not a client
	NeedsRenewal bool // half of the offset's retention time has passed, so a copied one is renewed
	// Stale indicates that the offset is from before the mirror adopted the topic, or refers to
	// records that a recovery has discarded.
	Stale   bool
	Unread  bool // as in OffsetHistory
	Rewound bool // this mirror has truncated the log, so a copied offset may be past its end
}

// CommittedLocally reports whether a client has committed the offset in this cluster, and the
// offset refers to the current contents of the mirror topic.
func (l LocalGroupOffset) CommittedLocally() bool {
	return l.Exists && !l.Copied && !l.Stale && !l.Unread
}

// OffsetHistory is what a coordinator knows about who wrote an offset.
type OffsetHistory struct {
	WrittenMillis int64
	AdoptedMillis int64 // when the mirror adopted the topic; 0 if not adopted
	ByMirror      bool  // the offset is flagged as written by a mirror (perhaps an earlier one) or a restore
	// Unread replaces ByMirror for a share group, which stores no such flag. It indicates that no
	// consumer has read locally since a mirror or a user set the start offset.
	Unread          bool
	CopiedBefore    bool // this mirror is known to have copied the group's offsets in the topic
	PastLostRecords bool // the client had read records that a recovery has discarded
}

// Classify returns the LocalGroupOffset for a position with this history. The two timestamps come
// from the clocks of different brokers, so they are ignored for an offset that the mirror is known
// to have copied.
func (h OffsetHistory) Classify(p group.Position) LocalGroupOffset {
	adopted := h.AdoptedMillis != 0
	older := adopted && h.WrittenMillis < h.AdoptedMillis
	copied := h.ByMirror && !older || (h.ByMirror || h.Unread) && h.CopiedBefore
	return LocalGroupOffset{
		Position: p, Exists: true, Copied: copied, Unread: h.Unread,
		Stale: !copied && (older || adopted && h.Unread || h.PastLostRecords),
	}
}

// OffsetRange describes the local partition to which a group's offset refers.
type OffsetRange struct {
	Start, HighWatermark int64
	LeaderEpoch          int32
}

// MayCommitOffset reports whether ChooseOffsetToCommit could decide to commit the source's offset.
// If not, the caller need not ask the partition's leader for an OffsetRange.
func MayCommitOffset(source SourceGroupOffset, local LocalGroupOffset) bool {
	switch {
	case !local.Exists, local.Stale:
		return true
	case local.Copied:
		return local.Position != source.Position || local.NeedsRenewal || local.Rewound
	}
	return source.Offset > local.Offset || source.Changed && source.Position != local.Position
}

// WouldLosePosition reports whether a group would skip or repeat records if the source's offset were never
// copied. It is false once the group has committed here, because the group then chose its position.
func WouldLosePosition(source SourceGroupOffset, local LocalGroupOffset) bool {
	return !local.Exists || (local.Copied || local.Stale) && local.Offset != source.Offset
}

// WouldSkipRecords reports whether a group without members would skip records that it has not read
// at the source, because a client has committed a higher offset locally. That client may have been
// a test, or a consumer that has migrated. Only the user knows which, so a cutover waits and `kctl
// mirror verify` reports the group. source is the zero value if the group has offsets at the source
// only in other partitions of the topic.
func WouldSkipRecords(source SourceGroupOffset, local LocalGroupOffset) bool {
	return !MayCommitOffset(source, local) && local.Offset > source.Offset
}

// SkippedRecordsAdvice returns the advice for a group for which WouldSkipRecords is true.
func SkippedRecordsAdvice(group, topic string, share bool) string {
	noun := "group"
	if share {
		noun = "share-group"
	}
	command := humanize.Command("`kctl "+noun+" delete-offsets %s --topic %s --yes`", group, humanize.ShellQuote(topic))
	return "if a test committed these offsets, you must run " + command + " against this cluster, or the group " +
		"will skip records. If the group's consumers have moved to this cluster, either start them or delete the " +
		"group's offsets from the source"
}

// ChooseOffsetToCommit returns the position to commit, if any.
func ChooseOffsetToCommit(source SourceGroupOffset, local LocalGroupOffset, log OffsetRange) (_ group.Position, write bool) {
	p := log.clampPosition(source.Position)
	switch {
	case !MayCommitOffset(source, local):
		return p, false
	case !local.Exists, local.Stale, local.Copied && local.NeedsRenewal:
		return p, true
	case local.Copied, source.Changed:
		return p, p != local.Position
	}
	return p, p.Offset > local.Offset
}

// clampPosition adapts a position to the local log. It caps the offset at the high watermark,
// because a consumer beyond the end of the log would be reset. It drops a leader epoch that the log
// cannot confirm, because a client would wait for a leader with that epoch, or report a truncation.
func (l OffsetRange) clampPosition(p group.Position) group.Position {
	if p.Offset > l.HighWatermark || p.Offset <= l.Start || p.LeaderEpoch > l.LeaderEpoch {
		p.LeaderEpoch = -1
	}
	p.Offset = min(p.Offset, l.HighWatermark)
	return p
}
