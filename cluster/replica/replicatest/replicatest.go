// Package replicatest sets up log directories and metadata for tests that run a replica.Set without
// a whole broker.
package replicatest

import (
	"cmp"
	"context"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage"
)

// OpenDirs opens log directories. By default there is one, in memory, of broker 1. The caller closes them.
func OpenDirs(t testing.TB, o storage.DirsOptions) *storage.Dirs {
	t.Helper()
	if o.FS == nil {
		o.FS = vfs.NewMem(1)
	}
	if o.Paths == nil {
		o.Paths = []string{"/log"}
	}
	o.ClusterID, o.NodeID, o.BootID = "c", cmp.Or(o.NodeID, 1), func() string { return "boot" }
	dirs, err := storage.OpenDirs(o)
	if err != nil {
		t.Fatal(err)
	}
	return dirs
}

// CacheDurabilitySettings returns broker settings with karst.durability=cache. A test that does not
// run the sync workers of the log directories needs them, or no record is ever committed.
func CacheDurabilitySettings() map[string]string {
	return map[string]string{"karst.durability": "cache"}
}

// Replicas is the part of replica.Set that applies metadata images.
type Replicas interface {
	Apply(context.Context, *metadata.Image, metadata.Delta) error
}

// Apply applies a command to the image and then to the replicas.
func Apply(t testing.TB, im *metadata.Image, set Replicas, c metadata.Command) Update {
	t.Helper()
	next, delta, err := im.Apply(im.Index()+1, c)
	if err == nil {
		err = set.Apply(context.Background(), next, delta)
	}
	if err != nil {
		t.Fatal(err)
	}
	return Update{next, delta}
}

// Update is an image with the change that led to it.
type Update struct {
	Image *metadata.Image
	Delta metadata.Delta
}

// Updates is a subscription that a test fills.
type Updates chan Update

// Next implements replica.Subscription.
func (u Updates) Next(ctx context.Context) (*metadata.Image, metadata.Delta, error) {
	select {
	case next := <-u:
		return next.Image, next.Delta, nil
	case <-ctx.Done():
		return nil, metadata.Delta{}, ctx.Err()
	}
}
