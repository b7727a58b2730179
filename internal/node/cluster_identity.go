package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

// firstNodeID is the id of a node that was not given one and is the first of its cluster.
const firstNodeID = 1

// resolveNodeID returns the configured node id, else the one stored in the directories, else
// firstNodeID.
func (n *Node) resolveNodeID() error {
	given := n.o.Config.NodeID
	if given >= 0 {
		n.id = metadata.BrokerID(given)
		return nil
	}
	n.id = firstNodeID
	if _, meta, ok := files.FirstDirWithNodeID(n.o.FS, n.o.Config.LogDirs); ok {
		n.id = metadata.BrokerID(meta.NodeID)
	}
	return nil
}

// formCluster gives a new cluster its id; an existing cluster already has one in its metadata. With
// --import, the topics in Kafka's log directories become the first commands of the metadata log.
func (n *Node) formCluster(ctx context.Context) error {
	if id := n.quorum.Image().ClusterID(); !id.IsZero() {
		if !n.clusterID.IsZero() && id != n.clusterID {
			return &cluster.ForeignClusterError{Directories: n.clusterID, Log: id}
		}
		n.clusterID = id
		return cmp.Or(n.importOptions().CheckDirsUnusedByKafka(), n.rollback.CheckMetadata(n.quorum))
	}
	found, err := inspect.ScanKafkaLogDirs(n.o.FS, n.o.Config.LogDirs)
	if err != nil {
		return err
	}
	if len(found.Topics) > 0 && !n.o.Config.Import {
		return unknownTopicsError(n.o.Config.LogDirs, found)
	}
	id := n.clusterID
	if id.IsZero() { // no id was agreed with other brokers
		if id, err = n.newClusterID(found); err != nil {
			return err
		}
	}
	if n.o.Config.Import {
		if err := n.importOptions().RunImport(ctx, n.quorum); err != nil {
			return err
		}
	}
	if err := n.rollback.RemoveCheckpoints(); err != nil {
		return err
	}
	// The id is written last, so an interrupted startup repeats the import and skips what exists.
	founding := []metadata.Command{metadata.SetInitialLevels(), metadata.SetClusterID{ID: id}}
	if err := cmp.Or(n.quorum.ProposeEach(ctx, founding)...); err != nil {
		return fmt.Errorf("failed to form the cluster: %w", err)
	}
	n.clusterID = id
	return nil
}

// rejectMultiBrokerImport stops a broker that has logs from forming a new cluster together with
// other brokers. The fastest broker would decide which partitions exist, and the others would
// quarantine their logs as stray logs.
func (n *Node) rejectMultiBrokerImport(r bootstrap.Membership) error {
	if r.HasSeenLog || r.Promise == nil || len(r.Promise.Members) == 1 {
		return nil
	}
	c := n.o.Config
	found, err := inspect.ScanKafkaLogDirs(n.o.FS, c.LogDirs)
	if err != nil || len(found.Topics) == 0 {
		return err
	}
	return fmt.Errorf("cannot form a new multi-broker cluster on existing logs: %s contains %d topics. Either "+
		"restore the metadata in the data directory %s, or import the logs. To import them, first remove the newly "+
		"created cluster.json and raft/ from the data directory. Next, %s",
		strings.Join(c.LogDirs, ", "), len(found.Topics), c.Data, configload.ImportAdvice)
}

func unknownTopicsError(dirs []string, found inspect.KafkaImportSource) error {
	names := make([]string, 0, len(found.Topics))
	for _, t := range found.Topics {
		names = append(names, t.Name)
	}
	slices.Sort(names)
	if len(names) > 5 {
		names = append(names[:5], "...")
	}
	return fmt.Errorf("%s contains %d topics (%s) that are not in this broker's metadata; start once with --import "+
		"(KARST_IMPORT=true) to import them, or use a different --data directory",
		strings.Join(dirs, ", "), len(found.Topics), strings.Join(names, ", "))
}

// newClusterID chooses the id of a new cluster. An imported cluster keeps its id, which clients and
// directories already know. Otherwise the configured id is used, if there is one.
func (n *Node) newClusterID(found inspect.KafkaImportSource) (uuid.UUID, error) {
	text := found.ClusterID
	if text == "" {
		text = n.o.Config.ClusterID
	}
	if text == "" {
		return uuid.New(rand.Reader)
	}
	id, err := uuid.Parse(text)
	if err != nil {
		return uuid.UUID{}, fmt.Errorf("invalid cluster id: %w", err)
	}
	return id, nil
}
