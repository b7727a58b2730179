package plan

import (
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
)

// firstEpoch returns the leader epoch with which a topic is created under a name. adopted has the
// archive pointers that its partitions adopt.
//
// Clients remember leader epochs by topic id, and the schema registry skips schema ids according to
// the increase in its topic's epoch. Where either matters, the epoch must also exceed that of an
// earlier restore from the same backups, which may have left no trace in the store. So the epoch
// jumps, as in a cluster recovery.
func (p *planner) firstEpoch(t BackupTopic, name string, adopted []metadata.ArchivePointer) metadata.LeaderEpoch {
	highest := p.highestEpoch(t, adopted)
	if !p.Begin.Restore.WholeCluster && (name != t.Name || !controller.OwnedByRegistry(t.Backup.Image, name)) {
		return highest + metadata.EpochGapAfterIngest
	}
	// Like highest, the age is based on the newest backup, whichever backup is restored.
	age := time.Duration(p.NowMillis-max(p.NewestMillis, p.Source.NewestBackup().TimeMillis)) * time.Millisecond
	jump := metadata.RecoveryEpochJump(age, float64(p.NewRandomInputs().Start)/math.MaxUint64)
	// Subtract the jump that the end of the ingest adds. It differs between clusters, and could
	// give a later restore a lower epoch.
	jump -= p.View.Image.EpochJumpAtIngestEnd()
	return highest + max(metadata.EpochGapAfterIngest, min(jump, metadata.MaxSourceEpoch-highest))
}

// highestEpoch returns the highest leader epoch that the topic is known to have had. It also looks
// at the newest backup, because the old cluster kept electing leaders after the backup that is
// restored.
func (p *planner) highestEpoch(t BackupTopic, adopted []metadata.ArchivePointer) (epoch metadata.LeaderEpoch) {
	partitions := t.Partitions
	if newest, ok := p.Newest.TopicByID(t.ID); ok {
		partitions = slices.Concat(partitions, newest.Partitions)
	}
	for i := range partitions {
		epoch = max(epoch, partitions[i].LeaderEpoch)
	}
	for _, pointer := range adopted {
		epoch = max(epoch, pointer.LastEpoch)
	}
	return epoch
}
