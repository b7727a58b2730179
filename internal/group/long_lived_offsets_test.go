package group

import (
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
)

const dayMs = 24 * 3_600_000

// after handles a request after an idle period. The log is then compacted, and the group is
// reloaded.
func (g *compactedGroup) after(idle time.Duration, r Request) {
	g.now.Wall += (idle - time.Minute).Milliseconds()
	g.do(r)
}

// keepsAll reports whether none of the offsets would expire after an idle month.
func (g *compactedGroup) keepsAll() bool {
	policy := RetentionPolicy{CutoffMs: g.now.Wall + 23*dayMs, KeepLongLived: true, CutoffFor: func(time.Duration) time.Time {
		return time.UnixMilli(g.now.Wall + 23*dayMs)
	}}
	for _, o := range g.Offsets() {
		if margin, ok := g.MillisUntilOffsetExpiry(&o, policy); ok && margin <= 0 {
			return false
		}
	}
	return len(g.Offsets()) > 0 && g.IsDormant(policy)
}

func TestOnlyLongLivedGroupsAreExemptFromOffsetExpiration(t *testing.T) {
	const h = time.Hour
	plain, reset, own := nonMemberCommit(OffsetToCommit{}), nonMemberCommit(OffsetToCommit{}), nonMemberCommit(OffsetToCommit{})
	reset.Reset, own.Retention = true, h
	mirrored := nonMemberCommit(OffsetToCommit{Mirrored: true})
	for name, c := range map[string]struct {
		commits []*CommitRequest
		idle    time.Duration
		want    bool
	}{
		"one commit":               {[]*CommitRequest{plain}, h, false},
		"commits within a day":     {[]*CommitRequest{plain, plain, plain}, 12 * h, false},
		"commits over more":        {[]*CommitRequest{plain, plain, plain}, 13 * h, true},
		"a weekly job":             {[]*CommitRequest{plain, plain}, 167 * h, true},
		"a reset after some days":  {[]*CommitRequest{plain, reset}, 100 * h, true},
		"a retention of its own":   {[]*CommitRequest{plain, plain, own}, 30 * h, false},
		"a mirrored group":         {[]*CommitRequest{mirrored}, h, true},
		"a commit after a cutover": {[]*CommitRequest{mirrored, plain}, h, true},
		"a negative offset":        {[]*CommitRequest{plain, nonMemberCommit(OffsetToCommit{Offset: -1})}, 30 * h, false},
	} {
		g := newCompactedGroup(t)
		for _, r := range c.commits {
			g.after(c.idle, r)
		}
		if got := g.keepsAll(); got != c.want {
			t.Errorf("%s: the offsets are kept: %t", name, got)
		}
	}
}

func TestGroupStaysLongLivedWithoutItsLatestOffset(t *testing.T) {
	g, other := newCompactedGroup(t), nonMemberCommit(OffsetToCommit{})
	other.Offsets[0].Topic, other.Offsets[0].TopicID, other.Committer = "other", uuid.UUID{2}, 7
	first := nonMemberCommit(OffsetToCommit{})
	first.Committer = 7
	g.do(first)
	before, _ := g.Offset("t", 0)
	g.after(30*time.Hour, other)
	g.store(g.MarkLongLived(g.now, RetentionPolicy{KeepLongLived: true}))
	if d := g.MarkLongLived(g.now, RetentionPolicy{KeepLongLived: true}); d.Write != 0 {
		t.Errorf("the offsets are marked again: %+v", d.Records)
	}
	gone, _ := g.Offset("other", 0)
	g.do(&DropOffsetsRequest{Offsets: []CommittedOffset{{TopicPartition{"other", 0}, gone}}, Deleted: true})
	if o, _ := g.Offset("t", 0); !g.keepsAll() || o.CommitTime != before.CommitTime || g.LastCommitterHash() != 7 {
		t.Errorf("the remaining offset is %+v", o)
	}
}

func TestMarkLongLivedDoesNotOverwriteACommit(t *testing.T) {
	offsets := nonMemberCommit(OffsetToCommit{Offset: 9}).Offsets
	for _, r := range []Request{nonMemberCommit(offsets[0]), &TxnCommitRequest{Generation: -1, Offsets: offsets}} {
		g := newCompactedGroup(t)
		g.do(nonMemberCommit(OffsetToCommit{}))
		g.now.Wall += 2 * dayMs
		if d := g.Decide(g.now, 1, r); !d.Records[0].(*OffsetRecord).Offset.LongLived {
			t.Errorf("%T is not marked", r)
		}
		if d := g.MarkLongLived(g.now, RetentionPolicy{KeepLongLived: true}); d.Write != 0 {
			t.Errorf("%T is overwritten", r)
		}
	}
}
