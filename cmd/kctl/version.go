package main

import (
	"cmp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// nextVersion is the upcoming release. The release workflow checks its tag against this line.
const nextVersion = "0.9.0"

// The linker sets these variables (see Makefile). If it has not, the version control information
// that the Go tool embeds is used.
var version, commit, date string

func buildInfo() ui.BuildInfo {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return describeBuild(ui.BuildInfo{Version: version, Commit: commit, Date: date}, info)
}

// pseudoVersion matches the version that Go generates for a commit without a tag.
var pseudoVersion = lazyregexp.New(`[-.]\d{14}-([0-9a-f]{12})(\+dirty)?$`)

// describeBuild fills in the fields of b that the linker has not set, from Go's build information.
func describeBuild(b ui.BuildInfo, info *debug.BuildInfo) ui.BuildInfo {
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Commit = cmp.Or(b.Commit, s.Value[:min(12, len(s.Value))])
		case "vcs.time":
			b.Date = cmp.Or(b.Date, s.Value)
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	if m := pseudoVersion().FindStringSubmatch(info.Main.Version); m != nil {
		b.Commit = cmp.Or(b.Commit, m[1])
	} else if info.Main.Version != "(devel)" {
		b.Version = cmp.Or(b.Version, info.Main.Version)
	}
	b.Version = cmp.Or(strings.TrimPrefix(b.Version, "v"), nextVersion+"-dev")
	b.Commit, b.Date = cmp.Or(b.Commit, "unknown"), cmp.Or(b.Date, "unknown")
	return b
}

func versionCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[ui.BuildInfo]{
		{
			Key: "version", Doc: "the release version; for a development build, the next version with the suffix -dev",
			Value: func(b ui.BuildInfo) any { return b.Version },
		},
		{Key: "commit", Doc: "the commit that this binary was built from", Value: func(b ui.BuildInfo) any { return b.Commit }},
		{Key: "date", Doc: "the commit time", Value: func(b ui.BuildInfo) any { return b.Date }},
		{
			Key: "modified", Doc: "whether the source tree had uncommitted changes", Wide: true,
			Value: func(b ui.BuildInfo) any { return b.Modified },
		},
		{Key: "go", Doc: "the Go version used for the build", Value: func(ui.BuildInfo) any { return runtime.Version() }},
		{
			Key: "platform", Doc: "operating system and CPU architecture",
			Value: func(ui.BuildInfo) any { return runtime.GOOS + "/" + runtime.GOARCH },
		},
	}
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:  "version",
		Usage: "print version and build information",
		Description: cmdline.BuildDescription("Prints the version of kctl and details of the build.",
			"kctl version",
			"kctl version -o json"),
		Flags:  output.Flags(),
		Action: output.PrintObjectAction(s, cols, func(*ui.Session, *cli.Context) (ui.BuildInfo, error) { return buildInfo(), nil }),
	})
}
