package kctlapi

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/storage"
)

// losses lists the losses that nobody has dismissed, with the strays that still have their records.
func (h *Handlers) losses() (all []private.LostRecords) {
	losses := h.o.Dirs.Losses()
	if len(losses) == 0 {
		return nil
	}
	strays := map[string]storage.Stray{}
	for _, s := range h.o.Dirs.Strays() {
		s.Path = absolute(s.Path)
		strays[filepath.Base(s.Path)] = s
	}
	for _, l := range losses {
		all = append(all, private.LostRecords{
			ID: l.ID, Topic: l.Topic, Partition: l.Partition, From: l.From, To: l.To, Certain: l.Certain,
			Reason: l.Why, AtMs: l.At.UnixMilli(), Path: strays[l.Aside].Path, Bytes: strays[l.Aside].Bytes,
		})
	}
	slices.SortFunc(all, func(a, b private.LostRecords) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.From, b.From))
	})
	return all
}

// absolute returns a path that a command can use in any directory, if there is one.
func absolute(path string) string {
	abs, _ := filepath.Abs(path) // empty after an error
	return cmp.Or(abs, path)
}

func (h *Handlers) dismissLosses(_ context.Context, q private.DismissRequest) (a private.Losses) {
	if err := h.o.Dirs.DismissLosses(q.IDs); err != nil {
		a.Failure = broker.PrivateFailure(err)
	}
	a.Losses = h.losses()
	return a
}
