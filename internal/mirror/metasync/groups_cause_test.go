package metasync_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/mirror/metasync"
)

// editedCoordinator is a group coordinator on another broker, whose results are edited in transit.
type editedCoordinator struct {
	service *metasync.Service
	edit    func(*wire.PbGroupCopied)
}

func (c editedCoordinator) Call(ctx context.Context, _ metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	var q wire.PbCopyOffsets
	if err := proto.Unmarshal(req.AppendTo(nil), &q); err != nil {
		return nil, err
	}
	a := metasync.CommitCopiedOffsets(c.service, ctx, &q)
	for _, g := range a.Groups {
		c.edit(g)
	}
	body, err := proto.Marshal(a)
	resp := req.ResponseKind()
	return resp, errors.Join(err, resp.ReadFrom(body))
}

func TestGroupThatIsAheadIsRecognizedByCauseOrByText(t *testing.T) {
	for reason, edit := range map[string]func(*wire.PbGroupCopied){
		"other words":       func(g *wire.PbGroupCopied) { g.Reason = "other words" },
		"will skip records": func(g *wire.PbGroupCopied) { g.Cause = "" }, // the previous release
	} {
		t.Run(reason, func(t *testing.T) {
			r := newFixture(t, nil)
			r.setGroup("g", mirrortest.Group{Offsets: at(2)})
			r.wantOffset("g", 2)
			r.commitLocally("g", 5, -1, time.Now())
			r.syncer = metasync.New(metasync.Options{
				ID: mirrortest.BrokerID + 1, Image: r.Quorum.Image, View: r.Cluster.ControllerView,
				Link: editedCoordinator{r.MetaSync, edit},
			}).NewSyncer(mirrortest.MirrorName)
			r.must(r.syncer.SyncGroups(t.Context(), r.client))
			r.wantFinish(reason)
		})
	}
}
