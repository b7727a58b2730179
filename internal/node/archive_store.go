package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/provider"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// nodeStore is a broker's object store. Close it when its users have stopped.
type nodeStore struct {
	*objstore.Client
	n        *Node
	checking sync.Mutex // serializes checks, which all write the same test object
}

// openStore returns nil without karst.store. It makes no request, so a broker starts while its
// store is unreachable.
func (n *Node) openStore() (*nodeStore, error) {
	c := n.o.Config.Store
	if c.URL == "" {
		return nil, nil
	}
	client, err := provider.Open(c, objstore.Options{Metrics: objstore.NewMetrics(n.registry), Warn: n.logStoreWarning})
	if err != nil {
		return nil, err
	}
	if c.MarkerFile != "" {
		f, err := n.o.FS.OpenFile(c.MarkerFile, os.O_WRONLY|os.O_CREATE, 0o644)
		if err == nil {
			err = errors.Join(f.Close(), n.o.FS.SyncDir(n.o.Config.Data))
		}
		if err != nil {
			return nil, fmt.Errorf("failed to write the marker file for the object store configured by "+
				"rsm.config.*: %w", err)
		}
	}
	return &nodeStore{Client: client, n: n}, nil
}

// check tries each kind of request on the object store. It then reads what the cluster has written
// there, which reveals a directory that is not shared between brokers or a key that differs between
// them.
func (s *nodeStore) check(ctx context.Context) (steps []kctlmsg.StoreStep) {
	if !s.checking.TryLock() {
		return []kctlmsg.StoreStep{{Operation: "check", Error: "another object store check is already running on this broker"}}
	}
	defer s.checking.Unlock()
	im, reachable := s.n.quorum.Image(), false
	for _, step := range s.CheckAccess(ctx, fmt.Sprintf("%s-%d", im.ClusterID(), s.n.id)) {
		steps = append(steps, s.describe(string(step.Op), step))
		reachable = reachable || !step.Skipped && (step.Err == nil || errors.Is(step.Err, objstore.ErrDenied))
	}
	for _, read := range []struct {
		name string
		try  func(context.Context, *metadata.Image) error
	}{{"owner", s.checkOwner}, {"catalog", s.checkCatalog}} {
		step, began := objstore.AccessCheckResult{Op: objstore.OpGet, Skipped: !reachable}, time.Now()
		if reachable {
			step.Err, step.Took = read.try(ctx, im), time.Since(began)
		}
		steps = append(steps, s.describe(read.name, step))
	}
	return steps
}

func (s *nodeStore) describe(name string, step objstore.AccessCheckResult) kctlmsg.StoreStep {
	out := kctlmsg.StoreStep{Operation: name, Ms: step.Took.Milliseconds(), Skipped: step.Skipped}
	if step.Err != nil {
		out.Error = step.Err.Error()
	}
	if errors.Is(step.Err, objstore.ErrDenied) {
		out.Permission = permissionFor(step.Op, strings.HasPrefix(s.n.o.Config.Store.URL, "s3:"))
	}
	return out
}

func permissionFor(op objstore.Op, inBucket bool) string {
	switch {
	case inBucket:
		return map[objstore.Op]string{
			objstore.OpPut: "s3:PutObject", objstore.OpGet: "s3:GetObject", objstore.OpList: "s3:ListBucket",
			objstore.OpDelete: "s3:DeleteObject",
		}[op]
	case op == objstore.OpGet || op == objstore.OpList:
		return "read access to the directory"
	}
	return "write access to the directory"
}

// checkOwner returns an error unless this cluster owns the object store or can still take ownership
// of it.
func (s *nodeStore) checkOwner(ctx context.Context, im *metadata.Image) error {
	if metadata.ArchivesOf(im).Ownership().State == metadata.OwnershipHeld {
		return storereader.CheckOwner(ctx, s, im)
	}
	owner, err := storereader.ReadOwner(ctx, s)
	if err == nil && !owner.Cluster.IsZero() && owner.Cluster != im.ClusterID() {
		return storereader.ForeignOwnerError(owner, im)
	}
	return err
}

func (s *nodeStore) checkCatalog(ctx context.Context, im *metadata.Image) error {
	_, err := storereader.ProbeNewestObjects(ctx, s, im)
	return err
}

func (n *Node) logStoreWarning(text string) { n.log.Warn("object store: " + text) }
