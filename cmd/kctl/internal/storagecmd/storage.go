// Package storagecmd implements `kctl log` and `kctl storage`, which dump, verify, repair and
// import log files directly, without a running broker. They read the files of both Karst and Apache
// Kafka, mostly through package inspect.
package storagecmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

func StorageCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:        "storage",
		Usage:       "verify, repair and import the data directories of a stopped broker",
		Subcommands: []*cli.Command{storageVerifyCommand(s), storageRepairCommand(s), storageImportCommand(s)},
	}
}

// verifyResult is what was found in one partition's directory.
type verifyResult struct {
	dir    string
	report inspect.VerifyReport
}

type problemJSON struct {
	File       string `json:"file"`
	Position   int64  `json:"position"`
	Reason     string `json:"reason"`
	Repairable bool   `json:"repairable"`
}

func verifyColumns() []output.Column[verifyResult] {
	return []output.Column[verifyResult]{
		{Key: "directory", Doc: "the partition's directory", Value: func(v verifyResult) any { return v.dir }},
		{
			Key: "segments", Right: true, Doc: "number of .log files",
			Value: func(v verifyResult) any { return v.report.Segments },
		},
		{Key: "batches", Right: true, Doc: "number of batches", Value: func(v verifyResult) any { return v.report.Batches }},
		{Key: "records", Right: true, Doc: "number of records", Value: func(v verifyResult) any { return v.report.Records }},
		{
			Key: "start", Right: true, Doc: "offset of the first batch",
			Value: func(v verifyResult) any { return v.report.Start },
		},
		{
			Key: "end", Right: true, Doc: "offset after the last batch",
			Value: func(v verifyResult) any { return v.report.End },
		},
		{
			Key: "size_bytes", Head: "SIZE", Right: true, Doc: "total size of the .log files in bytes",
			Value: func(v verifyResult) any { return v.report.Bytes },
			Text:  func(v verifyResult) string { return humanize.Size(v.report.Bytes) },
		},
		{
			Key: "problems", Doc: "for each problem: file, position (-1 if the problem affects the whole file), " +
				"reason and repairable (whether the broker rebuilds the file from the log automatically)",
			Value: func(v verifyResult) any {
				out := []problemJSON{}
				for _, p := range v.report.Problems {
					out = append(out, problemJSON{p.File, p.Pos, p.Reason, p.Rebuildable})
				}
				return out
			}, Text: func(v verifyResult) string { return fmt.Sprint(len(v.report.Problems)) },
		},
	}
}

func storageVerifyCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "verify",
		Usage:     "read every file and report corruption, without changing anything",
		ArgsUsage: "[DIRECTORY...]",
		Description: cmdline.BuildDescription("Verifies data directories written by Karst or Apache Kafka. DIRECTORY can be "+
			"Karst's --data directory, a log directory or a partition directory. The broker must not be running.\n\n"+
			"Checks the length and CRC of every batch, as well as offsets, indexes, leader epochs and snapshots. "+
			"Also detects missing segments, missing partitions and truncated logs.\n\n"+
			"Exits with 10 if records are corrupt. With --strict, it also exits with 10 for problems in files that "+
			"the broker rebuilds from the log at startup.",
			"kctl storage verify --data karst-data",
			"kctl storage verify --deep -o json /var/lib/kafka",
			"kctl storage verify karst-data/log/orders-0"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringSliceFlag{Name: "data", Usage: "`DIRECTORY` to check; repeatable (default: karst-data)"},
			&cli.BoolFlag{Name: "deep", Usage: "also decompress every batch and read its records"},
			&cli.BoolFlag{Name: "strict", Usage: "also exit with 10 for problems in files that the broker rebuilds at startup"},
		}, output.Flags()),
		Action: output.PrintListAction(s, verifyColumns(), storageVerify),
	})
}

func storageVerify(s *ui.Session, c *cli.Context) ([]verifyResult, error) {
	dirs, err := dataDirs(s, c)
	if err != nil {
		return nil, err
	}
	pending, journalCorruption, err := pendingJournals(c, dirs)
	if err != nil {
		return nil, err
	}
	notePendingJournals(s, pending)
	printProblem := func(kind ui.ColouredText, place string, pos int64, reason string) {
		if pos >= 0 {
			place += fmt.Sprintf(" at %d", pos)
		}
		s.Info("%s %s: %s", kind, place, reason)
	}
	for _, d := range journalCorruption {
		printProblem(s.Colourise("31", "damaged:"), filepath.Join(d.dir, d.File), d.Pos, d.Reason)
	}
	states := dirStates{}
	var out []verifyResult
	corrupt, repairable := len(journalCorruption), 0
	for _, dir := range dirs {
		if c.Context.Err() != nil {
			return out, c.Context.Err()
		}
		report, err := states.verify(dir, c.Bool("deep"))
		if err != nil {
			return out, exit.Wrap(dir, err)
		}
		out = append(out, verifyResult{dir, report})
		for _, p := range report.Problems {
			kind := s.Colourise("31", "damaged:")
			if p.Rebuildable {
				kind = s.Colourise("33", "rebuilt at the next startup:")
				repairable++
			} else {
				corrupt++
			}
			printProblem(kind, filepath.Join(dir, p.File), p.Pos, p.Reason)
		}
	}
	s.Info("%s, %s, %s to rebuild", humanize.Count(len(out), "partition"), humanize.Count(corrupt, "corrupt region"),
		humanize.Count(repairable, "file"))
	if corrupt == 0 && repairable+len(pending) > 0 && c.Bool("strict") {
		return out, &exit.Error{
			Status: exit.Unhealthy, Text: "verification found problems, but no corrupt records",
			Advice: "start the broker, which replays the journal and rebuilds the files",
		}
	}
	if corrupt > 0 {
		return out, &exit.Error{
			Status: exit.Unhealthy, Text: "verification found problems",
			Advice: "back up the data before you repair it; run `kctl log dump FILE` to inspect a corrupt file, or " +
				"`kctl storage repair --dry-run` to see what a repair would discard",
		}
	}
	return out, nil
}

// dirStates caches what each log directory records about its partitions.
type dirStates map[string]*dirstate.State

func (m dirStates) verify(dir string, deep bool) (_ inspect.VerifyReport, err error) {
	root := filepath.Join(dir, "..")
	if m[root] == nil {
		if m[root], err = dirstate.Read(vfs.OS(), root); err != nil {
			return inspect.VerifyReport{}, err
		}
	}
	return inspect.Verify(vfs.OS(), dir, inspect.VerifyOptions{Deep: deep, State: m[root]})
}

// dataDirs returns the partition directories found under the paths that --data and the arguments
// give.
func dataDirs(s *ui.Session, c *cli.Context) ([]string, error) {
	var dirs []string
	for _, root := range givenDirs(c) {
		found, err := partitionDirs(vfs.OS(), root)
		if err != nil {
			return nil, err
		}
		dirs = append(dirs, found...)
		s.Owners.TrackDirs(root, filepath.Join(root, "log"))
	}
	for _, dir := range dirs {
		s.Owners.TrackDirs(dir) // it may be a link
		logDir := filepath.Join(dir, "..")
		if _, err := os.Stat(filepath.Join(logDir, files.MetaPropertiesFile)); err == nil {
			s.Owners.TrackDirs(logDir) // its journal is replayed into all its partitions
		}
	}
	return dirs, nil
}

func givenDirs(c *cli.Context) []string {
	if roots := append(c.StringSlice("data"), c.Args().Slice()...); len(roots) > 0 {
		return roots
	}
	return []string{"karst-data"}
}

var partitionDirName = lazyregexp.New(`^.+-[0-9]+$`)

// partitionDirs finds the partition directories under root, which is a data directory, a log
// directory or a partition directory. It includes partitions that a log directory lists although
// their directories are missing.
func partitionDirs(fs vfs.FS, root string) ([]string, error) {
	parent := filepath.Join(root, "..")
	if state, err := dirstate.Read(fs, parent); err == nil && state.ListsPartition(root) {
		return []string{root}, nil
	}
	entries, err := fs.ReadDir(root)
	if err != nil {
		return nil, &exit.Error{Status: exit.NotFound, Err: err, Advice: "specify the data directory with --data DIR"}
	}
	var out []string
	for _, e := range entries {
		switch {
		case !e.IsDir() && filepath.Ext(e.Name()) == ".log" && partitionDirName().MatchString(filepath.Base(filepath.Clean(root))):
			return []string{root}, nil
		case !e.IsDir() && e.Name() == ".lock":
			if err := checkNotInUse(fs, root); err != nil {
				return nil, err
			}
		case vfs.IsDir(fs, root, e) && partitionDirName().MatchString(e.Name()):
			out = append(out, filepath.Join(root, e.Name()))
		case e.IsDir() && e.Name() == "log" && len(entries) < 20:
			inner, err := partitionDirs(fs, filepath.Join(root, "log"))
			if err != nil {
				return nil, err
			}
			out = append(out, inner...)
		}
	}
	state, err := dirstate.Read(fs, root)
	if err != nil {
		return nil, exit.Wrap(root, err)
	}
	return append(out, state.MissingPartitionDirs()...), nil
}

// checkNotInUse returns an error if a broker is using the directory, because writes in progress
// would look like torn writes.
func checkNotInUse(fs vfs.FS, root string) error {
	lock, err := fs.Lock(filepath.Join(root, ".lock"))
	if errors.Is(err, vfs.ErrLocked) {
		return &exit.Error{Status: exit.PreconditionFailed, Text: root + " is in use by a running broker", Advice: "stop the broker first"}
	}
	if err != nil {
		return nil // cannot lock (read-only?), so continue unlocked
	}
	return lock.Close()
}

// rejectOnWindows fails the commands that change log files, because Windows can neither sync
// directories nor rename open files.
func rejectOnWindows(c *cli.Context) error {
	if runtime.GOOS == "windows" && !c.Bool("dry-run") {
		return &exit.Error{Status: exit.Usage, Text: "log files cannot be changed on Windows", Advice: "use WSL or the container image"}
	}
	return nil
}
