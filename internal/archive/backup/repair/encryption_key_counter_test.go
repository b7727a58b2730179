package repair

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/security/scram"
)

type keyReads struct {
	objstore.Store
	n    atomic.Int32
	away atomic.Bool
}

func (s *keyReads) KeyOf(ctx context.Context, name string) (string, error) {
	if s.away.Load() {
		return "", objstoretest.ErrUnavailable
	}
	s.n.Add(1)
	return s.Store.KeyOf(ctx, name)
}

func TestKeyCensusTracksExistingObjects(t *testing.T) {
	withFixture(t, func(r *fixture) {
		ctx, store := r.t.Context(), &keyReads{Store: r.store}
		put := func(secret string, n int) (key, last string) {
			keys, err := objstore.ParseEncryptionKeys(strings.Repeat(secret, 64))
			r.must(err)
			client := objstore.New(r.store.Backend(), objstore.Options{Keys: keys})
			for range n {
				last = archive.DataObjectKey(id, r.name())
				r.must(client.Put(ctx, last, objstore.BytesBody([]byte("abc"))))
			}
			return client.EncryptionKeyIDs()[0], last
		}
		r.backUp()
		hash, err := scram.DeriveCredential(scram.SHA256, "secret", []byte("0123456789abcdef"), 4096)
		r.must(err)
		r.apply(metadata.AlterSecurity{Put: []metadata.SecurityRecord{metadata.SCRAMCredential{User: "ann", Credential: hash}}})
		exposed := r.backUp()
		old, only := put("1", 1)
		current, _ := put("2", 100)

		c := NewEncryptionKeyCounter(store, true, time.Now)
		go c.Run(ctx)
		store.away.Store(true)
		c.RequestCount()
		synctest.Wait()
		if e := c.LastResult(); e.Unknown.Objects != 101 || e.Error == "" || e.Exposed != 1 || e.FirstExposed[0] != exposed {
			t.Errorf("while reads fail: %+v", e)
		}
		store.away.Store(false)
		time.Sleep(time.Minute)
		if e := c.LastResult(); e.Keys[old].Objects != 1 || e.Keys[current].Bytes != 300 || e.Unencrypted.Objects != 2 || e.Error != "" {
			t.Errorf("after the retry: %+v", e)
		}
		r.must(r.store.Delete(ctx, only, archive.BackupsPrefix+exposed+".point"))
		c.RequestCount()
		synctest.Wait()
		if e := c.LastResult(); len(e.Keys) != 1 || e.Exposed != 0 || e.Unencrypted.Backups != 1 || store.n.Load() != 101 {
			t.Errorf("after the deletions and %d reads: %+v", store.n.Load(), e)
		}
	})
}
