package backupstore

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// A takeover must not take the store from a cluster that is still running, and the store is all
// that the two clusters share. The absence of uploads and backups shows nothing, because an idle
// cluster makes none for a long time. So the owner's controller overwrites a small heartbeat object
// at a fixed interval, and a takeover watches whether that object changes. It does not compare the
// object's time with its own clock, which may be far off on a machine that was set up in a hurry.
const (
	// HeartbeatInterval is the time between heartbeats. It costs an idle cluster 260,000 PUTs and
	// as many GETs a month.
	HeartbeatInterval = 10 * time.Second
	// HeartbeatTimeout is how long a takeover waits for a heartbeat. It leaves room for the
	// election of a new controller, and for one failed request.
	HeartbeatTimeout = 3 * HeartbeatInterval
	watchPoll        = time.Second
)

// WriteHeartbeat overwrites the heartbeat object. The caller must own the store.
func WriteHeartbeat(ctx context.Context, store objstore.Store, heartbeat archive.OwnerHeartbeat) error {
	return store.Put(ctx, archive.HeartbeatKey, objstore.BytesBody(heartbeat.Encode()))
}

// StaleHeartbeat is an owner's last heartbeat, which has not changed for HeartbeatTimeout.
type StaleHeartbeat struct {
	object []byte // nil if the store has no heartbeat object
	// Heartbeat is zero if the heartbeat object is missing or corrupt.
	archive.OwnerHeartbeat
}

// VerifyWritable fails if the owner could not have written a heartbeat, for example in a locked
// bucket. It checks that by rewriting the heartbeat object unchanged.
func (s *StaleHeartbeat) VerifyWritable(ctx context.Context, store objstore.Store) error {
	if s.object == nil {
		return nil
	}
	return store.Put(ctx, archive.HeartbeatKey, objstore.BytesBody(s.object))
}

// ErrOwnerAlive means that the store's owner has written a heartbeat.
var ErrOwnerAlive = errors.New("the cluster that owns the object store is still running")

// WatchOwnerHeartbeat returns ErrOwnerAlive as soon as the store's heartbeat object changes. It
// returns immediately if the store has no heartbeat object, or still has the one in earlier, which
// may be nil.
func WatchOwnerHeartbeat(ctx context.Context, store objstore.Store, earlier *StaleHeartbeat) (*StaleHeartbeat, error) {
	until := time.Now().Add(HeartbeatTimeout)
	first, err := readHeartbeat(ctx, store)
	if err != nil {
		return nil, err
	}
	known := first == nil || earlier != nil && bytes.Equal(first, earlier.object)
	for !known && time.Now().Before(until) {
		if !timeutil.Sleep(ctx.Done(), min(watchPoll, time.Until(until))) {
			return nil, ctx.Err()
		}
		if now, err := readHeartbeat(ctx, store); err != nil {
			return nil, err
		} else if now != nil && !bytes.Equal(now, first) {
			return nil, ErrOwnerAlive
		}
	}
	return &StaleHeartbeat{first, archive.DecodeHeartbeat(first)}, nil
}

func readHeartbeat(ctx context.Context, store objstore.Store) ([]byte, error) {
	object, err := store.Get(ctx, archive.HeartbeatKey)
	return object, ignoreLostObject(err)
}
