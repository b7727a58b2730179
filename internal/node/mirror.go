package node

import (
	"context"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/control"
	"github.com/karstlog/karst/internal/mirror/fetcher"
	"github.com/karstlog/karst/internal/mirror/metasync"
	"github.com/karstlog/karst/internal/mirror/mirrormetrics"
	"github.com/karstlog/karst/internal/schema/registry/validation"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// mirrors holds a broker's components for mirroring.
type mirrors struct {
	*control.Service
	fetchers *fetcher.Set
	metaSync *metasync.Service
}

// newMirrors builds the mirroring components. The partitions and the groups must exist first.
func (n *Node) newMirrors(budget *memory.Budget) mirrors {
	m := mirrors{
		metaSync: n.newMetadataSync(),
		fetchers: fetcher.New(fetcher.Options{
			Self: n.id, Replicas: n.set, Memory: budget.Mirror, Logger: n.log, Failures: n.failures,
			Wall: n.expiry.Timestamp, Cutoff: n.expiry.ExpiryCutoff,
			Subscribe: func() replica.Subscription { return n.quorum.Subscribe() },
			Propose:   func(ctx context.Context, c metadata.Command) error { return n.quorum.Propose(ctx, c) },
		}),
	}
	m.Service = control.New(control.Options{
		Self: n.id, Config: n.o.Config.Mirror, Quorum: n.quorum, Cluster: n.cluster, Replicas: n.set, Peers: n.newPool(),
		MetaSync: m.metaSync, Progress: m.fetchers.Progress, Wall: n.expiry.Timestamp, Cutoff: n.expiry.ExpiryCutoff,
		Logger: n.log, Failures: n.failures, Truncate: n.truncateArchive, RefreshEndOffsets: m.fetchers.RefreshEndOffsets,
		Schemas: n.schemaUses,
	})
	n.registry.MustRegister(mirrormetrics.Collector(func(ctx context.Context) []kctlmsg.Mirror {
		if n.phase.Load() != nil || !n.quorum.IsLeader() {
			return nil
		}
		return m.Status(ctx, kctlmsg.DescribeMirrorsRequest{}).Mirrors
	}))
	return m
}

func (n *Node) truncateArchive(ctx context.Context, im *metadata.Image, t mirror.ArchiveTruncation) (metadata.ArchivePointer, error) {
	if n.archive.store == nil {
		return metadata.ArchivePointer{}, fmt.Errorf("karst.store is not set on broker %d", n.id)
	}
	return storereader.WriteTruncatedCatalog(ctx, n.archive.store, im, t.PartitionID, archive.OffsetRange{Start: t.Start, End: t.End})
}

func (n *Node) schemaUses(ctx context.Context) (control.SchemaUses, error) {
	state, err := n.schemas.LatestState(ctx)
	return func(topic string, records []batch.Record) (uses []mirror.SchemaUse) {
		for _, u := range validation.SampleSchemaUses(state, topic, records) {
			uses = append(uses, mirror.SchemaUse(u)) // neither feature imports the other
		}
		return uses
	}, err
}

func (m mirrors) start(parts *components) {
	parts.start("mirror fetchers", m.fetchers.Run, nil)
	parts.start("mirrors", m.Run, nil)
}

// newMetadataSync builds the service that syncs a mirror's group offsets, ACLs and quotas from its
// source. The groups must exist first.
func (n *Node) newMetadataSync() *metasync.Service {
	c := n.o.Config
	o := metasync.Options{
		ID: n.id, Image: n.quorum.Image, Replicas: n.set, Wall: n.expiry.Timestamp,
		Propose: func(ctx context.Context, cmd metadata.Command) error { return n.quorum.Propose(ctx, cmd) },
		View:    n.cluster.ControllerView,
		Groups:  n.groups, Share: n.share.Admin, Retention: c.Groups.Retention,
		EnsureTopic: func() { broker.EnsureOffsetsTopic(n.cluster, c.Groups) },
		Audit:       n.audit, Authorization: c.Authorization, HasUser: n.authn.HasUser,
	}
	if n.member != nil {
		o.Link = n.member.Transport()
	}
	return metasync.New(o)
}
