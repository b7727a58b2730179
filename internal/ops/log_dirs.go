package ops

import (
	"context"
	"path"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// LogDirs returns a broker's log directories for kctlmsg.GroupDirsByDisk, given its DescribeLogDirs
// response. That response does not show which directories share a file system, so a broker with
// several directories is also sent Karst's own request. If that fails, the result is based on the
// response alone.
func (c Client) LogDirs(ctx context.Context, id int32, described *kmsg.DescribeLogDirsResponse,
) []kctlmsg.LogDir {
	if len(described.Dirs) > 1 {
		if dirs := c.configuredDirs(ctx, id); len(dirs) == len(described.Dirs) {
			for i, d := range described.Dirs {
				dirs[i].Path = d.Dir
			}
			return dirs
		}
	}
	dirs := make([]kctlmsg.LogDir, len(described.Dirs))
	for i, d := range described.Dirs {
		dirs[i] = kctlmsg.LogDir{Path: d.Dir, Total: d.TotalBytes, Usable: d.UsableBytes}
		if err := kerr.ErrorForCode(d.ErrorCode); err != nil {
			dirs[i].Error = err.Error()
		}
	}
	return dirs
}

// configuredDirs returns a broker's log directories in the order of DescribeLogDirs, but with the
// paths of its log.dirs, which may be relative. It returns none if the broker does not report them.
func (c Client) configuredDirs(ctx context.Context, id int32) []kctlmsg.LogDir {
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	node, _ := kctlmsg.DescribeNode.Call(ctx, c.Kafka.Broker(int(id)), kctlmsg.EmptyRequest{})
	return node.Dirs
}

// ReportedLogDirPath returns the path under which DescribeLogDirs lists a directory of a broker's
// log.dirs. It returns dir itself if that is absolute or unknown.
func (c Client) ReportedLogDirPath(ctx context.Context, id int32, dir string) string {
	if path.IsAbs(dir) {
		return dir
	}
	i := slices.IndexFunc(c.configuredDirs(ctx, id), func(d kctlmsg.LogDir) bool {
		return path.Clean(d.Path) == path.Clean(dir)
	})
	req := kmsg.DescribeLogDirsRequest{Topics: []kmsg.DescribeLogDirsRequestTopic{}}
	described, err := req.RequestWith(ctx, c.Kafka.Broker(int(id)))
	if err != nil || i < 0 || i >= len(described.Dirs) {
		return dir
	}
	return described.Dirs[i].Dir
}
