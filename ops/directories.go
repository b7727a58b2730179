package ops

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol/private"
)

// Directories returns a broker's log directories for private.Disks, given its DescribeLogDirs
// response. That response does not say which directories share a file system, so a broker with
// several is also asked by Karst's own request. If that fails, the result comes from the response
// alone.
func (c Client) Directories(ctx context.Context, id int32, described *kmsg.DescribeLogDirsResponse,
) []private.Directory {
	if len(described.Dirs) > 1 {
		ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
		defer cancel()
		if node, err := private.DescribeNode.Call(ctx, c.Kafka.Broker(int(id)), private.Empty{}); err == nil {
			return node.Dirs
		}
	}
	dirs := make([]private.Directory, len(described.Dirs))
	for i, d := range described.Dirs {
		dirs[i] = private.Directory{Path: d.Dir, Total: d.TotalBytes, Usable: d.UsableBytes}
		if err := kerr.ErrorForCode(d.ErrorCode); err != nil {
			dirs[i].Error = err.Error()
		}
	}
	return dirs
}
