package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/karstlog/karst/internal/node/clusterjoin"
	"github.com/karstlog/karst/internal/util/uuid"
)

// rejoin gives a member whose metadata log is stale a new Raft server, and leaves its partitions as
// they are. Package clusterjoin explains the steps. The components from index firstPart on belong
// to the old server.
func (n *Node) rejoin(ctx context.Context, why clusterjoin.StaleLogError, parts *components, firstPart int) error {
	directory, err := uuid.New(rand.Reader)
	if err != nil {
		return err
	}
	switch err := n.member.ReplaceRaftServer(ctx, why, directory); {
	case errors.Is(err, clusterjoin.ErrVoterNeeded):
		n.log.Warn("this broker started from an outdated copy of its metadata log and may have lost its record of "+
			"earlier Raft votes. It has caught up and remains a voter instead of leaving and rejoining the quorum, "+
			"because the quorum would lose its majority without this broker", "reason", err)
		return nil
	case err != nil:
		return fmt.Errorf("broker %d in %s must rejoin its cluster because %w, but the attempt failed: %w",
			n.id, n.o.Config.Data, why, err)
	}
	if err := parts.stopAfter(firstPart, nil); err != nil {
		return err
	}
	subdir := quarantinePrefix + directory.String() + quarantineSuffix
	n.log.Warn("this broker is moving its old metadata aside and rejoining the cluster with its existing partitions",
		"reason", why, "dir", filepath.Join(n.raftDir(), subdir))
	if err := quarantineMetadata(n.raftDir(), subdir); err != nil {
		return err
	}
	if err := n.member.SetDirectoryID(directory); err != nil {
		return err
	}
	return n.awaitMetadataLog(ctx, parts)
}

// quarantineMetadata moves the files of a metadata log into a subdirectory, because dir may be a
// mount point. They move one by one in the order of their names, raft.db before snapshots, so after
// a crash the log is either complete or missing.
func quarantineMetadata(dir, subdir string) error {
	m, err := planMove(dir, subdir, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for i := 0; err == nil && i < len(m.names); i++ {
		err = dirMove{from: m.from, to: m.to, names: m.names[i : i+1]}.run()
	}
	return err
}
