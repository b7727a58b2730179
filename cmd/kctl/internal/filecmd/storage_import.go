package filecmd

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

func importColumns() []output.Column[inspect.ImportedTopic] {
	return []output.Column[inspect.ImportedTopic]{
		{Key: "topic", Doc: "name of the topic", Value: func(t inspect.ImportedTopic) any { return t.Name }},
		{Key: "id", Doc: "its id; all zero when Kafka was older than 2.8", Value: func(t inspect.ImportedTopic) any { return t.ID.String() }},
		{
			Key: "partitions", Right: true, Doc: "partitions whose logs are there",
			Value: func(t inspect.ImportedTopic) any { return len(t.Partitions) },
		},
		{
			Key: "records", Right: true, Doc: "offsets from start to end, where the end is known without opening the logs",
			Value: func(t inspect.ImportedTopic) any {
				n := int64(0)
				for _, p := range t.Partitions {
					n += max(0, p.End-p.Start)
				}
				return n
			},
		},
		{Key: "compacted", Doc: "whether Kafka's cleaner worked on it: it gets cleanup.policy=compact", Value: func(t inspect.ImportedTopic) any {
			return t.Compacted
		}},
	}
}

func storageImportCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "import",
		Usage:     "copy the log directories of a stopped Apache Kafka broker into a new data directory",
		ArgsUsage: "KAFKA_LOG_DIR...",
		Description: cmdline.Describe("Copies every topic's logs, with ids, epochs and producer state, to DIRECTORY/log, where `kctl serve "+
			"--import` takes them over at its first start. Kafka's files are not changed. Users, ACLs, quotas, delegation tokens and the "+
			"settings of topics and groups come from Kafka's KRaft metadata log; name metadata.log.dir too if it is separate. Broker settings "+
			"and data in ZooKeeper are not imported.",
			"kctl storage import --dry-run /var/lib/kafka/data",
			"kctl storage import --data karst-data /disk1/kafka /disk2/kafka"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "data", Value: "karst-data", Usage: "data `DIRECTORY` to create"},
			&cli.BoolFlag{Name: "dry-run", Usage: "list the topics and copy nothing"},
		}, output.Flags()),
		Before: refuseOnWindows,
		Action: output.Listing(s, importColumns(), storageImport),
	}
}

func storageImport(s *ui.Session, c *cli.Context) ([]inspect.ImportedTopic, error) {
	if err := cmdline.NeedArgs(c, 1, -1, "log directory of Kafka"); err != nil {
		return nil, err
	}
	from := c.Args().Slice()
	for _, dir := range from {
		if _, err := os.Stat(dir); err != nil {
			return nil, &exit.Error{Status: exit.NotFound, Err: err}
		}
		if err := refuseInUse(vfs.OS(), dir); err != nil {
			return nil, err
		}
	}
	found, err := inspect.ImportScan(vfs.OS(), from)
	if err != nil || c.Bool("dry-run") {
		return found.Topics, err
	}
	to := filepath.Join(c.String("data"), "log")
	if err := os.MkdirAll(to, 0o755); err != nil {
		return nil, err
	}
	old, err := os.ReadDir(to)
	if err != nil {
		return nil, err
	}
	if len(old) > 0 {
		return nil, &exit.Error{Status: exit.Precondition, Text: to + " is not empty", Advice: "name a --data that does not exist yet"}
	}
	for _, dir := range from {
		if err := importDir(c, dir, to); err != nil {
			return nil, exit.About(dir, err)
		}
	}
	s.Say("%d topics; start the broker with: kctl serve --data %s --import", len(found.Topics), c.String("data"))
	return found.Topics, nil
}

// importDir copies the partition directories and the log start and cleaner checkpoints. It skips Kafka's clean shutdown marker, which
// may not hold for all source directories.
func importDir(c *cli.Context, from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		switch {
		case name == metadata.QuorumTopic+"-0":
			err = copyDir(c, filepath.Join(from, name), filepath.Join(to, name), 0o700) // it holds password hashes
		case vfs.IsDir(vfs.OS(), from, e) && partitionDirName.MatchString(name) && !metadata.IsKafkasOwn(name[:strings.LastIndexByte(name, '-')]):
			err = copyDir(c, filepath.Join(from, name), filepath.Join(to, name), 0o755)
		case !e.IsDir() && name == "meta.properties":
			if err = copyFile(filepath.Join(from, name), filepath.Join(to, name)); errors.Is(err, fs.ErrExist) {
				err = nil // of the first directory: all are of one cluster and node
			}
		case !e.IsDir() && (name == "log-start-offset-checkpoint" || name == "cleaner-offset-checkpoint"):
			err = mergeCheckpoint(filepath.Join(from, name), filepath.Join(to, name))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func mergeCheckpoint(from, to string) error {
	m, err := files.ReadCheckpoint(vfs.OS(), from)
	if err != nil {
		return err
	}
	if have, err := files.ReadCheckpoint(vfs.OS(), to); err == nil {
		for tp, offset := range have {
			m[tp] = offset
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return files.WriteCheckpoint(vfs.OS(), to, m)
}

func copyDir(c *cli.Context, from, to string, mode fs.FileMode) error {
	if err := os.Mkdir(to, mode); err != nil {
		return err
	}
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := c.Context.Err(); err != nil {
			return err
		}
		if !e.Type().IsRegular() {
			continue
		}
		if err := copyFile(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())); err != nil {
			return err
		}
	}
	return vfs.OS().SyncDir(to)
}

// copyFile copies a file with its time. It does not link: the broker goes on writing to the last segment, and Kafka's
// files stay as they are.
func copyFile(from, to string) (err error) {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	if _, err = io.Copy(out, in); err == nil {
		err = out.Sync()
	}
	if err = errors.Join(err, out.Close()); err != nil {
		return fmt.Errorf("copy %s: %w", from, err)
	}
	return os.Chtimes(to, info.ModTime(), info.ModTime())
}
