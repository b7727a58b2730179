package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/kafkaimport"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
)

// openLogs opens the log directories.
func (n *Node) openLogs(ctx context.Context, parts *components) error {
	n.enterPhase("recovering partitions")
	before, existing := n.quorum.Image().Broker(n.id)
	var registered uuid.UUID
	if existing {
		registered = before.Incarnation
	}
	if existing && before.RaftServer != "" {
		existing = before.RaftServer == n.quorum.ServerID() // otherwise a broker whose data is lost had this id
	}
	c := n.startupSettings().Storage
	dirs, err := storage.OpenDirs(storage.DirsOptions{
		FS: n.o.FS, Paths: n.o.Config.LogDirs, ClusterID: n.clusterID.String(), NodeID: int32(n.id),
		HasRunBefore: existing, Incarnation: n.incarnation, RegisteredRun: registered,
		DataDir: n.o.Config.Data, Wall: n.expiry.Timestamp, Cutoff: n.expiry.ExpiryCutoff,
		Logger: n.log, Registerer: n.registry, Failures: n.failures, Devices: &n.devices,
		RecoveryThreads: c.RecoveryThreads, RetentionInterval: c.RetentionCheckInterval, DirsLimits: dirsLimits(c),
		OnSynced:     func(l *commitlog.Log, _ int64) { n.set.OnLogSynced(l) },
		OnCorruption: func(l *commitlog.Log, d commitlog.Corruption) { n.set.OnCorruption(l, d) },
		OnVerified: func(ctx context.Context, l *commitlog.Log, s commitlog.RangeChecksum) {
			n.set.CompareWithLeader(ctx, l, s)
		},
		HighWatermarkInterval: c.HighWatermarkInterval, RecoveryPointInterval: c.RecoveryPointInterval,
		Cleaner:      cleanerOptions(c.Cleaner, memoryLimit(n.o.Config)),
		BallastBytes: 16 << 20, ExpiryClock: n.expiry.Now, DeleteGrace: n.deleteGrace, Pinned: n.isPinned,
		Scrub: storage.ScrubOptions{Interval: c.ScrubInterval, BytesPerSecond: c.ScrubBytesPerSecond},
	})
	if err != nil {
		return err
	}
	n.dirs = dirs
	parts.onStop("log directories", dirs.Close)
	synced := n.loadSyncedTopics()
	if err := n.openMembership(synced); err != nil {
		return err
	}
	n.budget = newBudget(n.o.Config, n.registry)
	if err := n.openArchive(parts); err != nil {
		return err
	}
	o := n.replicaOptions()
	o.SyncedBefore, o.SaveSynced = synced, n.saveSyncedTopics
	n.retained = n.newRetained(synced)
	o.Retain = n.retained.Retain
	o.MaxProducers = int(n.budget.ProducerStateBytes / producer.BytesPerProducer)
	n.set = replica.NewSet(o)
	n.retained.Replicas = n.set
	parts.start("log directories", dirs.Run, nil)
	return nil
}

func dirsLimits(c config.Storage) storage.DirsLimits {
	if c.PageWindow < 0 {
		c.PageWindow = storage.DefaultPageCacheWindow(memory.SystemTotal(os.DirFS("/")))
	}
	return storage.DirsLimits{
		FlushInterval: c.FlushInterval, StallTimeout: c.DiskStall, Reserve: diskReserve(c.DiskReserve), Cordoned: c.Cordoned,
		PageCacheWindow: c.PageWindow,
	}
}

// replayRate resolves karst.replay.bytes.per.second, where -1 means 128 MiB per second for each
// core.
func replayRate(c config.Storage) int64 {
	if c.ReplayBytesPerSecond < 0 {
		return int64(runtime.GOMAXPROCS(0)) * 128 << 20
	}
	return c.ReplayBytesPerSecond
}

// cleanerOptions limits the log cleaner's deduplication buffers to an eighth of the memory limit.
// With less memory, compaction only takes more passes.
func cleanerOptions(c config.Cleaner, limit int64) storage.CleanerOptions {
	o := storage.CleanerOptions{
		Threads: c.Threads, DedupeBytes: c.DedupeBytes, LoadFactor: c.LoadFactor, BytesPerSecond: c.BytesPerSecond, Backoff: c.Backoff,
	}
	if limit > 0 {
		o.DedupeBytes = min(o.DedupeBytes, limit/8)
	}
	if !c.Enable {
		o.Threads = 0
	}
	return o
}

func diskReserve(r config.DiskReserve) storage.DiskReserve {
	const most = 10 << 30
	switch {
	case r.Percent > 0:
		return storage.DiskReserve{Percent: r.Percent, MaxBytes: most}
	case r.Bytes > 0:
		return storage.DiskReserve{MaxBytes: r.Bytes}
	}
	return storage.DiskReserve{MaxBytes: -1}
}

// recoverAndRegister recovers the logs, registers this broker, and waits until its replicas have
// become leaders or followers.
func (n *Node) recoverAndRegister(ctx context.Context, parts *components) error {
	first := n.quorum.Image() // clients of other brokers may change it during a long recovery
	if err := n.recoverLogs(ctx); err != nil {
		return errors.Join(err, n.server.Close())
	}
	b := metadata.Broker{ID: n.id, Incarnation: n.incarnation, Rack: n.o.Config.Rack, Endpoints: n.endpoints()}
	if n.member != nil {
		n.enterPhase("registering")
		b.ClusterAddr, b.RaftServer = n.member.Addr(), n.quorum.ServerID()
		parts.onStop("cluster", n.deregister)
	}
	before, known := n.quorum.Image().Broker(n.id)
	start := n.dirs.BrokerRunHistory()
	last := kafkaimport.LastRun{
		SameDisks: known && slices.Contains(start.KnownRuns, before.Incarnation), Clean: start.Clean,
		NextProducerID: n.quorum.Image().NextProducerID(),
	}
	if last.SameDisks && !last.Clean {
		n.checkTxnRollback(ctx, first)
	}
	if err := n.cluster.Register(ctx, b); err != nil {
		return errors.Join(fmt.Errorf("failed to register the broker: %w", err), n.server.Close())
	}
	n.enterPhase("recovering partitions")
	if err := n.finishImport(ctx, parts, last); err != nil {
		return errors.Join(err, n.server.Close())
	}
	parts.start("clock and default settings comparison", n.expiry.Run, nil)
	parts.start("partitions", n.set.Run, nil)
	if err := n.set.WaitApplied(ctx, n.quorum.Image().Index()); err != nil {
		return errors.Join(err, n.server.Close())
	}
	n.awaitExpiryService(ctx)
	parts.start("deleted topics", n.retained.Run, nil)
	parts.start("groups", n.groups.Run, nil)
	parts.startShare(n.share)
	n.applySettings()
	parts.start("settings", n.watchSettings, nil)
	parts.start("transactions", n.txns.Run, nil)
	// The image is up to date, so a partition that is missing from it was deleted.
	if err := n.set.QuarantineStrays(); err != nil {
		return err
	}
	n.finishRollbackCheck(parts)
	return nil
}
