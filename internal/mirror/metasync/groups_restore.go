package metasync

import (
	"context"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
)

// A restore from a backup commits the backup's group offsets with the same code with which a mirror
// commits the offsets of its source.

// noMirror, in place of a mirror's name, indicates that the offsets come from a restore.
const noMirror = ""

// CommitRestoredOffsets commits the offsets of a backup, capped at the ends of the logs. It skips
// groups that have members, and returns one result for each group. version is the restore's version
// in the metadata, which each coordinator must have seen.
func (s *Service) CommitRestoredOffsets(ctx context.Context, version uint64, groups []group.RestoredOffsets) []*wire.PbGroupCopied {
	all := make([]*wire.PbSourceGroup, len(groups))
	for i, restored := range groups {
		g := sourcecluster.NewGroup(restored.ID, restored.Share)
		for at, p := range restored.Offsets {
			g.Offsets[at] = mirror.SourceGroupOffset{Position: p}
		}
		all[i] = toProto(g)
	}
	return s.NewSyncer(noMirror).sendOffsets(ctx, version, all)
}

// mirrorOrRestoreVersion returns the version that the metadata has of the named mirror, or of the
// restore for noMirror. It returns 0 if there is no such mirror or restore.
func mirrorOrRestoreVersion(im *metadata.Image, name string) uint64 {
	if r := metadata.RestoreOf(im); name == noMirror && r != nil {
		return r.Version
	}
	if m, ok := metadata.MirrorsOf(im).Get(name); ok {
		return m.Version
	}
	return 0
}

// topicIfRestoring returns t if a restore is still copying into that topic, and else nil.
func topicIfRestoring(im *metadata.Image, t *metadata.Topic) *metadata.Topic {
	r := metadata.RestoreOf(im)
	if !r.InProgress() || r.Phase != metadata.RestorePhaseIngesting ||
		!slices.ContainsFunc(r.Topics, func(restored metadata.RestoredTopic) bool { return restored.ID == t.ID }) {
		return nil
	}
	return t
}
