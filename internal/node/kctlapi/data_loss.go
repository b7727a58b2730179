package kctlapi

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage"
)

// losses lists the data loss reports that have not been dismissed, each with the stray log that
// still has its records.
func (h *Handlers) losses() (all []kctlmsg.LostRecords) {
	losses := h.o.Dirs.LossReports()
	if len(losses) == 0 {
		return nil
	}
	strays := map[string]storage.StrayLog{}
	for _, s := range h.o.Dirs.StrayLogs() {
		s.Path = absolute(s.Path)
		strays[filepath.Base(s.Path)] = s
	}
	for _, l := range losses {
		all = append(all, kctlmsg.LostRecords{
			ID: l.ID, Topic: l.Topic, Partition: l.Partition, From: l.From, To: l.To, Certain: l.Certain,
			Reason: l.Reason, AtMs: l.At.UnixMilli(), Path: strays[l.StrayName].Path, Bytes: strays[l.StrayName].Bytes,
		})
	}
	slices.SortFunc(all, func(a, b kctlmsg.LostRecords) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.From, b.From))
	})
	return all
}

// absolute returns the absolute form of path if possible, so that a command can use it from any
// directory.
func absolute(path string) string {
	abs, _ := filepath.Abs(path) // empty after an error
	return cmp.Or(abs, path)
}

func (h *Handlers) dismissLosses(_ context.Context, q kctlmsg.DismissLossesRequest) (a kctlmsg.LossList) {
	if err := h.o.Dirs.DismissLosses(q.IDs); err != nil {
		a.Failure = broker.ToKctlFailure(err)
	}
	a.Losses = h.losses()
	return a
}

// fillOtherCopies adds where else the corrupt and the lost records may still exist.
func (h *Handlers) fillOtherCopies(a *kctlmsg.DescribeLogsResponse) {
	const maxStandbys = 3
	needed := len(a.Losses) > 0
	for i, l := range a.Losses {
		a.Losses[i].OtherCopies = h.copiesOf(l.Topic, l.Partition)
	}
	for i, l := range a.Logs {
		if l.Kind == kctlmsg.LogCorrupt {
			a.Logs[i].OtherCopies, needed = h.copiesOf(l.Topic, l.Partition), true
		}
	}
	if !needed || h.o.EachConn == nil {
		return
	}
	hosts := map[string]bool{}
	h.o.EachConn(func(u protocol.ConnUsage) {
		if u.ClientID == kctlmsg.MirrorClientID {
			hosts[u.Remote.Addr().String()] = true
		}
	})
	a.Standbys = slices.Sorted(maps.Keys(hosts))[:min(len(hosts), maxStandbys)]
}

func (h *Handlers) copiesOf(topic string, partition int32) (c kctlmsg.NonReplicaCopies) {
	im := h.o.Set.Image()
	t, ok := im.Topic(topic)
	if !ok {
		return c
	}
	pointer := metadata.ArchivesOf(im).Pointer(t.ID, partition)
	c.ArchivedFrom, c.ArchivedTo = pointer.Start, pointer.End
	if p, err := h.o.Set.ByID(t.ID, partition); err == nil {
		c.Backup = p.Settings().Topic.Archive.Backup
	}
	if m, copied, ok := metadata.MirrorsOf(im).ForTopic(t); ok {
		c.Mirror, c.MirrorEnded = m.Name, copied.State.MirroringEnded()
	}
	return c
}
