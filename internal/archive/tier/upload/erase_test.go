package upload

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const deadline = time.Hour

// newTable returns a compacted partition that is backed up, and has 30 keys that never change.
func newTable(r *fixture, settings ...string) *part {
	r.create(1, append(append(eager(), backedUp), settings...)...)
	p := r.part(0)
	for i := range 30 {
		p.append(batch.BuilderOptions{}, fmt.Sprint(i), make([]byte, 960))
	}
	return p
}

// erase writes a secret, has it uploaded, and has compaction remove it.
func (p *part) erase(secret string) {
	p.t.Helper()
	p.append(batch.BuilderOptions{}, "alice", []byte(secret))
	pass(2 * time.Minute)
	p.append(batch.BuilderOptions{}, "alice", nil)
	pass(2 * time.Minute)
	if !p.stores(secret) {
		p.t.Fatalf("the archive lost %s before its deadline", secret)
	}
}

func (p *part) stores(secret string) bool { return bytes.Contains(p.archived(), []byte(secret)) }

// A record that compaction has removed is in no backup after its deadline, and tiering does not
// bring it back.
func TestErasedRecordLeavesTheArchiveByItsDeadline(t *testing.T) {
	for _, limit := range []string{"max.compaction.lag.ms", "karst.backup.retention.ms"} {
		withFixture(t, func(t *testing.T, r *fixture) {
			p, setRetention := newTable(r), func() { r.SetBackupRetention(deadline) }
			if limit == "max.compaction.lag.ms" {
				r.alter(fmt.Sprint(limit, "=", deadline.Milliseconds()))
				setRetention = func() { r.SetBackupRetention(24 * deadline) }
			}
			setRetention()
			if s := r.Status(kctlmsg.DescribeArchiveRequest{}).Topics[0]; s.EraseMs != deadline.Milliseconds() {
				t.Errorf("%s: the status is %+v", limit, s)
			}
			for _, secret := range []string{"FIRST", "SECOND"} {
				p.erase(secret)
				r.restart(func() {}) // neither forgets the removal nor uploads early
				p = r.part(0)
				setRetention()
				pass(deadline / 2)
				early := !p.stores(secret)
				pass(deadline / 2)
				if early || p.stores(secret) || len(p.table()) != 30 {
					t.Fatalf("%s: %s is gone early: %v, or stays; %d keys", limit, secret, early, len(p.table()))
				}
			}
			pass(2 * deadline) // the tombstone is removed too
			puts := r.store.RequestCount(objstore.OpPut)
			pass(2 * deadline)
			if more := r.store.RequestCount(objstore.OpPut) - puts; more > 0 {
				t.Errorf("%s: %d PUTs although nothing was removed", limit, more)
			}
		})
	}
}

func TestBackupContainsNoRecordPastItsEraseDeadline(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		p := newTable(r)
		r.SetBackupRetention(deadline)
		p.erase("SECRET")
		defer r.PauseBackupUploads()()
		pass(deadline)
		r.must(p.uploadForBackup(p.log().End()))
		if p.stores("SECRET") || len(p.table()) != 30 {
			t.Errorf("the backup has the erased record, or %d keys", len(p.table()))
		}
	})
}

func TestEnablingTieringDoesNotResurrectErasedRecords(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		p := newTable(r)
		p.erase("SECRET")
		resume := r.PauseBackupUploads() // local retention comes first
		r.alter("cleanup.policy=delete", tiered, keepsNone)
		pass(time.Minute)
		resume()
		pass(time.Minute)
		if p.stores("SECRET") || len(p.table()) != 30 || p.log().Size() != 0 {
			t.Errorf("the erased record is back, or the status is %+v with %d keys", p.state(), len(p.table()))
		}
	})
}
