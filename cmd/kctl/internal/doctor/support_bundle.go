package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
)

// writeBundle writes the diagnostic archive for a bug report. It does so even if no broker
// responds, because that is when people report bugs.
func writeBundle(s *ui.Session, c *cli.Context) error {
	chosen, err := chooseChecks(c)
	if err != nil {
		return err
	}
	if c.NArg() > 1 {
		return exit.Usagef("--bundle accepts at most one FILE")
	}
	name := cmp.Or(c.Args().First(), "karst-bundle-"+s.Now().UTC().Format("20060102-150405")+".tar.gz")
	out, finish := io.Writer(s.Out), s.Flush
	if name != "-" {
		f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return &exit.Error{Err: err, Advice: "specify the name of a new file with `kctl doctor --bundle FILE`, " +
				"or use - as FILE to write to standard output"}
		}
		out, finish = f, f.Close
	} else if s.OutTTY {
		return exit.Usagef("cannot write an archive to a terminal; specify a FILE, or redirect the output")
	}

	b := &ops.DiagnosticsBundle{}
	ops.AddBundlePart(b, "kctl.json", "version and platform of this kctl", struct {
		ui.BuildInfo
		Go, Platform string
	}{s.Build, runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}, nil)
	clusterErr := bundleCluster(s, c, b, chosen)
	if clusterErr != nil { // its text may quote the client's settings
		b.Missing = append(b.Missing, health.MissingInput{
			What: "the cluster", Why: "no broker could be queried; see the output of `kctl doctor --bundle` for the " +
				"reason",
		})
	}
	if dir := c.String("data"); dir != "" {
		files, err := listFiles(dir)
		ops.AddBundlePart(b, "files.json", "names, sizes and modes of the files in --data", files, err)
	}
	if err := errors.Join(b.Write(out, s.Now()), finish()); err != nil {
		return exit.Wrap(name+" is incomplete", err)
	}
	s.Info("wrote %s", name)
	fmt.Fprint(s.Stderr, b.Contents())
	return exit.Wrap("the bundle contains no information from the cluster", clusterErr)
}

func bundleCluster(s *ui.Session, c *cli.Context, b *ops.DiagnosticsBundle, chosen checks) error {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return err
	}
	defer closeClient()
	snapshot, found, err := chosen.run(ctx, l, c.String("data"))
	if err != nil {
		return err
	}
	found = slices.DeleteFunc(found, health.Finding.IsAuthorizationFailure)
	for i, f := range found {
		found[i] = health.RedactClientDetails(f)
	}
	ops.AddBundlePart(b, "findings.json", "the findings of kctl doctor", found, ctx.Err())
	l.OpsClient().AddClusterToBundle(c.Context, b, snapshot)
	return nil
}

type listedFile struct {
	Path, Mode, Changed string
	Bytes               int64
}

// listFiles lists the names, sizes and times of the files below dir without opening them. It
// leaves out files that a running broker deletes meanwhile.
func listFiles(dir string) (files []listedFile, _ error) {
	var unreadable error
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = d.Info()
		}
		if err == nil {
			changed := info.ModTime().UTC().Format("2006-01-02T15:04:05Z")
			files = append(files, listedFile{filepath.Join(dir, path), info.Mode().String(), changed, info.Size()})
		} else if path == "." || !errors.Is(err, fs.ErrNotExist) {
			unreadable = exit.Wrap(dir, err)
		}
		return nil
	})
	return files, cmp.Or(err, unreadable)
}
