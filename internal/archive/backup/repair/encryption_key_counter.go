package repair

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// maxCounted limits how many encrypted objects have their key remembered, at 8 bytes each.
	// maxKeys limits the number of distinct keys.
	maxCounted = 4_000_000
	maxKeys    = 256
	// The keys of keyBatch objects are read together, by keyReaders requests at a time.
	keyBatch, keyReaders = 64, 8
	// maxExposedReported is how many backups a finding gives a command for.
	maxExposedReported = 5
)

// EncryptionKeyCounter counts the objects in the store by the encryption key that they need.
//
// A listing shows which objects are encrypted, but only their first bytes identify the key. So a
// controller reads those bytes once for each object. That can take an hour after an election, which
// is why the census is not part of the Checker's pass, for which backups wait.
type EncryptionKeyCounter struct {
	store  objstore.Store
	hasKey bool
	now    func() time.Time
	wake   chan struct{}
	last   atomic.Pointer[kctlmsg.EncryptionStatus]

	// Only Run uses these fields. known has the sorted hashes of the objects that are encrypted
	// with each key. hasUsers records which unencrypted backups contain users.
	seed     maphash.Seed
	known    map[string][]uint64
	hasUsers map[metadata.ObjectName]bool
}

// NewEncryptionKeyCounter returns an EncryptionKeyCounter. hasKey indicates that this broker
// encrypts new objects.
func NewEncryptionKeyCounter(store objstore.Store, hasKey bool, now func() time.Time) *EncryptionKeyCounter {
	c := &EncryptionKeyCounter{store: store, hasKey: hasKey, now: now, wake: make(chan struct{}, 1), seed: maphash.MakeSeed()}
	c.last.Store(&kctlmsg.EncryptionStatus{})
	return c
}

// RequestCount requests a count that begins after the call.
func (c *EncryptionKeyCounter) RequestCount() { timeutil.Wake(c.wake) }

// LastResult returns the latest result. The caller must not modify it.
func (c *EncryptionKeyCounter) LastResult() *kctlmsg.EncryptionStatus { return c.last.Load() }

// Run executes the requested counts, and retries those that fail, until ctx ends.
func (c *EncryptionKeyCounter) Run(ctx context.Context) {
	backoff := timeutil.Backoff{First: 5 * time.Second, Max: time.Hour}
	var again <-chan time.Time
	for failures := 0; ; {
		select {
		case <-c.wake:
		case <-again:
		case <-ctx.Done():
			return
		}
		if err := cmp.Or(c.findExposed(ctx), c.count(ctx)); err != nil {
			e := *c.LastResult()
			e.Error = err.Error()
			c.last.Store(&e)
			again, failures = time.After(backoff.Delay(failures)), failures+1
		} else {
			again, failures = nil, 0
		}
	}
}

// findExposed finds the unencrypted backups that contain password hashes, which were made before a
// key was configured.
func (c *EncryptionKeyCounter) findExposed(ctx context.Context) error {
	if !c.hasKey {
		return nil
	}
	var names []string
	hasUsers := map[metadata.ObjectName]bool{}
	if err := c.store.List(ctx, archive.BackupsPrefix, func(o objstore.Object) error {
		k, ok := archive.ParseObjectKey(o.Name)
		if !ok || o.Encrypted {
			return nil
		}
		has, known := c.hasUsers[k.Name]
		if !known {
			p, err := backupstore.Read(ctx, c.store, k.Name)
			if errors.Is(err, objstore.ErrNotFound) {
				return nil
			} else if err != nil && !backupstore.IsPermanentlyUnreadable(err) {
				return err
			}
			has = err != nil || p.Image.Security().Users.Len() > 0 // a corrupt backup may still expose the hashes
		}
		hasUsers[k.Name] = has
		if has {
			names = append(names, archive.FormatObjectName(k.Name))
		}
		return nil
	}); err != nil {
		return err
	}
	slices.Sort(names)
	e := *c.LastResult()
	c.hasUsers, e.Exposed, e.FirstExposed = hasUsers, len(names), names[:min(len(names), maxExposedReported)]
	c.last.Store(&e)
	return nil
}

// keyCount is the state of one run of an EncryptionKeyCounter.
type keyCount struct {
	*EncryptionKeyCounter
	sum     kctlmsg.EncryptionStatus
	found   map[string][]uint64 // the next EncryptionKeyCounter.known
	counted int                 // the objects in found
	unread  []objstore.Object
	failure error // ends the reading, but not the listing
}

func (c *EncryptionKeyCounter) count(ctx context.Context) error {
	n := keyCount{EncryptionKeyCounter: c, found: map[string][]uint64{}, sum: kctlmsg.EncryptionStatus{
		CountedMs: c.now().UnixMilli(), Keys: map[string]kctlmsg.ObjectCount{},
		Exposed: c.LastResult().Exposed, FirstExposed: c.LastResult().FirstExposed,
	}}
	if err := c.store.List(ctx, "", func(o objstore.Object) error {
		if _, ok := archive.ParseObjectKey(o.Name); ok {
			n.addListed(o)
		}
		if len(n.unread) == keyBatch {
			n.readKeys(ctx)
		}
		return nil
	}); err != nil {
		return err
	}
	n.readKeys(ctx)
	for _, hashes := range n.found {
		slices.Sort(hashes)
	}
	c.known = n.found
	c.last.Store(new(n.sum))
	return n.failure
}

func (n *keyCount) addListed(o objstore.Object) {
	if !o.Encrypted {
		n.sum.Unencrypted = plus(n.sum.Unencrypted, o)
		return
	}
	hash := maphash.Comparable(n.seed, o)
	for id, hashes := range n.known {
		if _, ok := slices.BinarySearch(hashes, hash); ok {
			n.add(o, id)
			return
		}
	}
	if n.failure != nil || n.counted >= maxCounted {
		n.add(o, "")
	} else {
		n.unread = append(n.unread, o)
	}
}

func (n *keyCount) readKeys(ctx context.Context) {
	ids, errs := make([]string, len(n.unread)), make([]error, len(n.unread))
	tasks.RunParallel(keyReaders, len(n.unread), func(i int) { ids[i], errs[i] = n.store.KeyOf(ctx, n.unread[i].Name) })
	for i, o := range n.unread {
		if !errors.Is(errs[i], objstore.ErrNotFound) {
			n.add(o, ids[i])
		}
		if errs[i] != nil && !backupstore.IsPermanentlyUnreadable(errs[i]) {
			n.failure = errs[i]
		}
	}
	n.unread = n.unread[:0]
}

// add counts an encrypted object. id is empty if its key is unknown.
func (n *keyCount) add(o objstore.Object, id string) {
	if id == "" || n.counted >= maxCounted || n.found[id] == nil && len(n.found) >= maxKeys {
		n.sum.Unknown = plus(n.sum.Unknown, o)
		return
	}
	n.sum.Keys[id], n.found[id] = plus(n.sum.Keys[id], o), append(n.found[id], maphash.Comparable(n.seed, o))
	n.counted++
}

func plus(sum kctlmsg.ObjectCount, o objstore.Object) kctlmsg.ObjectCount {
	sum.Objects, sum.Bytes = sum.Objects+1, sum.Bytes+o.Size
	if strings.HasPrefix(o.Name, archive.BackupsPrefix) {
		sum.Backups++
	}
	return sum
}
