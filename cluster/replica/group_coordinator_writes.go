package replica

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/internal/util/taskhealth"
)

const (
	// groupBatchBytes is the default limit for one batch of a group coordinator. It fits into a
	// segment of the default size.
	groupBatchBytes = 64 << 20
	// usualGroupBatchBytes is the size up to which a coordinator fills a batch with changes that it
	// could divide.
	usualGroupBatchBytes = 1 << 20
)

// CoordinatorBatchLimits returns the size up to which a group coordinator fills a batch, and the
// limit for a change that it cannot divide. The broker's message.max.bytes is meant for producers,
// so only the topic's own max.message.bytes lowers the limit.
func (p *Partition) CoordinatorBatchLimits() (usual, limit int) {
	s := p.Settings()
	limit = s.Rules.MaxBytes
	if !s.ownMaxBytes {
		limit = max(limit, groupBatchBytes)
	}
	return min(limit, usualGroupBatchBytes, int(s.Log.SegmentBytes)), limit
}

// GroupWriteHealthTask returns the taskhealth.Task under which a coordinator reports that a group's
// change is too large for this partition. The group's smaller writes still succeed, which does not
// mean that the problem is solved. The failure therefore ends only when the settings change, or
// when the group has stopped trying.
func (p *Partition) GroupWriteHealthTask(group string) taskhealth.Task {
	return taskhealth.Task{
		Kind: taskhealth.KindGroupWrites, Topic: p.Topic(), Partition: p.Index(), Group: group, Expiry: time.Minute,
		Name: fmt.Sprintf("group %.200q in %s", group, p.Topic()), Owner: sameSettings{p, p.Settings()},
	}
}

type sameSettings struct {
	of       *Partition
	settings *Settings
}

// MirroringEnded implements taskhealth.Owner.
func (s sameSettings) MirroringEnded() bool { return s.of.Settings() != s.settings }
