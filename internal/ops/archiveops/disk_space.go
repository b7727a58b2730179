package archiveops

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// usableSpace is the disk space that a broker can use before it rejects writes from producers.
type usableSpace struct {
	broker int32
	bytes  int64
}

// CheckDiskSpace returns an error if the topics of a restore cannot fit on the disks, however their
// replicas are placed. If the free space is unknown it only warns, because that must not block the
// restore of a lost cluster.
func (c *Client) CheckDiskSpace(ctx context.Context, topics []kctlmsg.RestoredTopic) error {
	ctx, cancel := context.WithTimeout(ctx, 2*ops.ResponseTimeout)
	defer cancel()
	ids, err := c.Brokers(ctx)
	spaces := make([]usableSpace, len(ids))
	for i := 0; i < len(ids) && err == nil; i++ {
		spaces[i], err = c.usableSpaceOf(ctx, ids[i])
	}
	if err != nil {
		c.Warn("could not check the free disk space: %s", err)
		return nil
	}
	return checkFit(topics, spaces)
}

func (c *Client) usableSpaceOf(ctx context.Context, id int32) (usableSpace, error) {
	r := usableSpace{broker: id}
	q := kmsg.NewPtrDescribeLogDirsRequest()
	q.Topics = []kmsg.DescribeLogDirsRequestTopic{}
	a, err := q.RequestWith(ctx, c.Kafka.Broker(int(id)))
	if err == nil {
		err = kerr.ErrorForCode(a.ErrorCode)
	}
	if err != nil {
		return r, fmt.Errorf("broker %d: %w", id, err)
	}
	dirs := c.LogDirs(ctx, id, a)
	for _, d := range dirs {
		if d.Error == "" && (d.Total <= 0 || d.Usable < 0) {
			return r, fmt.Errorf("broker %d does not report the free disk space of %s", id, d.Path)
		}
	}
	reserve := c.diskReserveOf(ctx, id)
	for _, d := range kctlmsg.GroupDirsByDisk(dirs) {
		r.bytes += max(0, d.Usable-reserve.ReservedBytes(d.Total))
	}
	return r, nil
}

// diskReserveOf returns the disk space that a broker keeps free. It is zero for a user who may not
// read the broker's settings.
func (c *Client) diskReserveOf(ctx context.Context, id int32) (reserve config.DiskReserve) {
	described, _ := c.Admin.DescribeBrokerConfigs(ctx, id) // empty after an error
	for _, broker := range described {
		for _, setting := range broker.Configs {
			if setting.Key == "karst.disk.reserve" {
				reserve, _ = config.ParseDiskReserve(setting.MaybeValue()) // the broker has checked it
			}
		}
	}
	return reserve
}

func checkFit(topics []kctlmsg.RestoredTopic, spaces []usableSpace) error {
	var onEach, inAll, free int64
	for _, t := range topics {
		need := t.CopyBytes - t.TieredBytes
		inAll += need * int64(min(t.Replicas, len(spaces)))
		if t.Replicas >= len(spaces) {
			onEach += need
		}
	}
	for _, r := range spaces {
		free += r.bytes
		if onEach > r.bytes {
			return tooLarge(onEach, r.bytes, fmt.Sprint("on broker ", r.broker))
		}
	}
	if inAll > free {
		return tooLarge(inAll, free, "across all brokers")
	}
	return nil
}

func tooLarge(need, free int64, where string) error {
	return &operr.Error{
		Kind: operr.KindPrecondition,
		Text: fmt.Sprintf("the restore requires %s %s, but only %s is free after subtracting karst.disk.reserve",
			humanize.Size(need), where, humanize.Size(free)),
		Advice: "free up disk space first, because a full disk blocks producers. Add --force if you expect the " +
			"restore to need less space than estimated, for example with --exact or on a compressing file system. " +
			"Tiered topics need little disk space if this cluster has its own object store",
	}
}
