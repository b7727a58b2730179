package mirror

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestRestoredClusterRemovesOnlyRulesTheStandbyWouldHaveCopied(t *testing.T) {
	shared, revoked, deny := mayRead("a", "t"), mayRead("b", "t"), mayNotRead("c", "t")
	excluded, unreadKind := mayRead("d", "private"), rateOf("a", 1)
	topic := metadata.MirrorTopic{Name: "t", SourceID: uuid.UUID{1}, State: metadata.MirrorStateStopped}
	restored, standby := newAccessSites(t)
	restored.grant(shared, revoked, deny, excluded, unreadKind)
	standby.apply(metadata.AlterMirror{
		Name: standby.name, Put: []metadata.MirrorTopic{topic}, KeepOrigins: true, Header: &metadata.MirrorHeader{
			SourceID: "lost", State: metadata.MirrorStateStopped, Managed: []metadata.SecurityRecord{shared},
			Settings: map[string]string{ACLsExclude: "private", "sasl.password": "sealed"},
		},
	})
	ask := func(id uuid.UUID) Origins {
		q := kctlmsg.MirrorOriginsRequest{ClusterID: restored.id, RestoredTopics: []string{id.String()}}
		return DecodeOrigins(OriginsForRequest(standby.im, q).Encode())
	}
	source := sourceWith(shared)
	source.Origins = ask(topic.SourceID)
	if other := ask(uuid.UUID{2}); other.Restored || len(source.Origins.Filters[0]) != 1 {
		t.Fatalf("another cluster gets %+v, and the restored one %+v", other, source.Origins)
	}
	restored.createMirror(true)
	if gone := restored.follow(source).Change.Delete; !slices.Equal(gone, []metadata.SecurityRecord{revoked}) {
		t.Errorf("the return removes %v", gone)
	}
	standby.deleteMirror()
	if o := ask(topic.SourceID); len(o.Topics) != 1 || len(o.Rules) != 1 {
		t.Errorf("without its mirror, the standby answers %+v", o)
	}
}
