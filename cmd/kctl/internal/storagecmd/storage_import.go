package storagecmd

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/node/kafkaimport"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

func importColumns() []output.Column[inspect.ImportedTopic] {
	return []output.Column[inspect.ImportedTopic]{
		{Key: "topic", Doc: "topic name", Value: func(t inspect.ImportedTopic) any { return t.Name }},
		{
			Key: "id", Doc: "topic ID; all zeros for Kafka versions before 2.8",
			Value: func(t inspect.ImportedTopic) any { return t.ID.String() },
		},
		{
			Key: "partitions", Right: true, Doc: "number of partitions whose logs were found",
			Value: func(t inspect.ImportedTopic) any { return len(t.Partitions) },
		},
		{
			Key: "records", Right: true, Doc: "estimated number of records (end offset minus start offset); excludes " +
				"partitions whose end offset Kafka did not record in a clean shutdown",
			Value: func(t inspect.ImportedTopic) any {
				n := int64(0)
				for _, p := range t.Partitions {
					n += max(0, p.End-p.Start)
				}
				return n
			},
		},
		{
			Key: "compacted", Doc: "whether Kafka's log cleaner has compacted the topic",
			Value: func(t inspect.ImportedTopic) any {
				return t.Compacted
			},
		},
	}
}

func storageImportCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name:      "import",
		Usage:     "copy the log directories of a stopped Apache Kafka broker into a new data directory",
		ArgsUsage: "KAFKA_LOG_DIR...",
		Description: cmdline.BuildDescription("Copies all topic logs, Kafka's metadata log and its transaction state to "+
			"DIRECTORY/log. `kctl serve --import` then imports them at its first startup. Kafka's files are not "+
			"changed.\n\n"+
			"If metadata.log.dir is a separate directory, specify it too. Data in ZooKeeper is not imported.\n\n"+
			"The command reports the warnings and errors that `kctl serve --import` would report. Pass the same "+
			"--config and --set options to both commands.",
			"kctl storage import --dry-run /var/lib/kafka/data",
			"kctl storage import --data karst-data /disk1/kafka /disk2/kafka"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "data", Value: "karst-data", Usage: "data `DIRECTORY` to create"},
			&cli.StringFlag{Name: "config", Usage: "Kafka's server.properties `FILE`"},
			&cli.StringSliceFlag{Name: "set", Usage: "broker setting as `NAME=VALUE`; repeatable"},
			&cli.BoolFlag{Name: "accept-loss", Usage: "continue even if some data cannot be imported, such as " +
				"partitions on other brokers"},
			&cli.BoolFlag{Name: "dry-run", Usage: "list the topics and report any warnings and errors, without " +
				"copying anything"},
		}, output.Flags()),
		Before: rejectOnWindows,
		Action: output.PrintListAction(s, importColumns(), storageImport),
	})
}

func storageImport(s *ui.Session, c *cli.Context) ([]inspect.ImportedTopic, error) {
	if err := cmdline.CheckArgCount(c, 1, -1, "Kafka log directory"); err != nil {
		return nil, err
	}
	from, to := c.Args().Slice(), filepath.Join(c.String("data"), "log")
	s.Owners.TrackDirs(to)
	s.Owners.TrackDirs(from...) // they get a lock file
	for _, dir := range from {
		if _, err := os.Stat(dir); err != nil {
			return nil, &exit.Error{Status: exit.NotFound, Err: err}
		}
		if err := checkNotInUse(vfs.OS(), dir); err != nil {
			return nil, err
		}
	}
	flags := map[string]string{"karst.import": "true", "karst.data": c.String("data"), "log.dirs": to}
	if c.Bool("accept-loss") {
		flags["karst.import.accept.loss"] = "true"
	}
	loaded, err := launch.LoadBrokerConfig(s, configload.Options{
		Flags: flags, Sets: c.StringSlice("set"), File: c.String("config"),
	})
	if err != nil {
		return nil, err
	}
	loaded.Broker.LogDirs = from
	plan, err := launch.PlanKafkaImport(s, loaded)
	switch {
	case plan == nil:
		return nil, err
	case err == nil && c.Bool("dry-run") && c.IsSet("data"): // without --data, this previews `serve --import`
		return plan.Found.Topics, checkEmptyDir(to)
	case err != nil || c.Bool("dry-run"):
		return plan.Found.Topics, err
	}
	if err := copyLogs(c, plan, from, to); err != nil {
		return nil, err
	}
	s.Info("start the broker with: %s", serveCommandLine(c, to))
	return plan.Found.Topics, nil
}

// serveCommandLine is the command that imports the copy with the same settings.
func serveCommandLine(c *cli.Context, logDir string) string {
	line := "kctl serve --data " + humanize.ShellQuote(c.String("data")) + " --import"
	if c.Bool("accept-loss") {
		line += " --accept-loss"
	}
	if c.IsSet("config") {
		line += " --config " + humanize.ShellQuote(c.String("config")) + " --set log.dirs=" + humanize.ShellQuote(logDir)
	}
	if c.IsSet("set") {
		line += ", plus the --set options that you passed to this command" // not repeated: they may hold secrets
	}
	return line
}

// checkEmptyDir returns an error unless the destination directory is empty or does not exist.
func checkEmptyDir(to string) error {
	old, err := os.ReadDir(to)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(old) > 0 {
		return &exit.Error{Status: exit.PreconditionFailed, Text: to + " is not empty", Advice: "specify a --data " +
			"directory that does not exist yet"}
	}
	return nil
}

func copyLogs(c *cli.Context, plan *kafkaimport.Plan, from []string, to string) error {
	if err := checkEmptyDir(to); err != nil {
		return err
	}
	if err := os.MkdirAll(to, 0o750); err != nil {
		return err
	}
	done, err := kafkaimport.MarkCopyInProgress(vfs.OS(), to)
	if err != nil {
		return err
	}
	for _, dir := range from {
		if err := importDir(c, plan, dir, to); err != nil {
			return exit.Wrap(dir, err)
		}
	}
	return done()
}

// importDir copies the partition directories and the log start and cleaner checkpoints. It skips Kafka's clean shutdown marker, which
// may not hold for all source directories.
func importDir(c *cli.Context, plan *kafkaimport.Plan, from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		source, target := filepath.Join(from, name), filepath.Join(to, name)
		tp, kind := files.ParseDirName(name)
		switch {
		case name == metadata.QuorumTopic+"-0":
			if source == plan.MetadataDir {
				err = copyDir(c, source, target, 0o700) // it holds password hashes
			}
		case kind == "" && vfs.IsDir(vfs.OS(), from, e) && plan.IncludesPartition(tp):
			if err = copyDir(c, source, target, 0o750); err == nil {
				err = plan.PrepareLog(target)
			}
		case !e.IsDir() && name == "meta.properties":
			if err = copyFile(source, target); errors.Is(err, fs.ErrExist) {
				err = nil // keep the first: all have the same cluster and node ID
			}
		case !e.IsDir() && (name == "log-start-offset-checkpoint" || name == "cleaner-offset-checkpoint"):
			err = mergeCheckpoint(source, target)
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
		maps.Copy(m, have)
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

// copyFile copies a file and preserves its modification time. It does not use a hard link, because
// the broker continues to append to the last segment, and Kafka's files must stay unchanged.
func copyFile(from, to string) (err error) {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
	if err != nil {
		return err
	}
	if _, err = io.Copy(out, in); err == nil {
		err = out.Sync()
	}
	if err = errors.Join(err, out.Close()); err != nil {
		return fmt.Errorf("failed to copy %s: %w", from, err)
	}
	return os.Chtimes(to, info.ModTime(), info.ModTime())
}
