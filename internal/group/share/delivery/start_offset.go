package delivery

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
)

// FirstOffset returns the offset at which a share group would start now, in a partition that this
// broker leads. It leaves a search in the archive to the first fetch, because the caller must not
// wait.
func (s *Service) FirstOffset(part *replica.Partition, group string, unseen int32) (offset int64, found bool) {
	conf := s.o.Settings(group)
	ends, err := part.OffsetBounds(-1)
	if err != nil || conf.OffsetReset == "by_duration" && ends.Start < ends.LocalStart {
		return 0, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	offset, err = firstOffset(ctx, part, ends, conf, s.o.Wall(), unseen)
	return offset, err == nil
}

// firstOffset applies share.auto.offset.reset for a group that started at the time began, and
// before the leader epoch unseen (0 if unknown).
func firstOffset(ctx context.Context, part *replica.Partition, ends replica.OffsetBounds, conf *config.ShareGroup,
	began time.Time, unseen int32,
) (int64, error) {
	end := ends.HighWatermark
	if conf.ReadCommitted {
		end = max(ends.Start, ends.Stable)
	}
	end = part.ResumeOffset(end, unseen)
	switch conf.OffsetReset {
	case "earliest":
		return ends.Start, nil
	case "by_duration":
		at, found, err := part.OffsetForTime(ctx, max(0, began.Add(-conf.ResetDuration).UnixMilli()), end, nil)
		if found || err != nil {
			return at.Offset, err
		}
	}
	return end, nil
}
