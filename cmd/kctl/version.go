package main

import (
	"runtime"
	"runtime/debug"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// The linker sets these variables (see Makefile). If it has not, the version control information
// that the Go tool embeds is used.
var version, commit, date string

func buildInfo() ui.Build {
	b := ui.Build{Version: version, Commit: commit, Date: date}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision" && b.Commit == "":
			b.Commit = s.Value[:min(12, len(s.Value))]
		case s.Key == "vcs.time" && b.Date == "":
			b.Date = s.Value
		case s.Key == "vcs.modified" && version == "":
			b.Modified = s.Value == "true"
		}
	}
	if b.Version == "" && info.Main.Version != "(devel)" {
		b.Version = info.Main.Version
	}
	for _, p := range []*string{&b.Version, &b.Commit, &b.Date} {
		if *p == "" {
			*p = "unknown"
		}
	}
	return b
}

func versionCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[ui.Build]{
		{Key: "version", Doc: "the release, or the nearest tag and the distance from it", Value: func(b ui.Build) any { return b.Version }},
		{Key: "commit", Doc: "the commit this was built from", Value: func(b ui.Build) any { return b.Commit }},
		{Key: "date", Doc: "when that commit was made", Value: func(b ui.Build) any { return b.Date }},
		{
			Key: "modified", Doc: "whether the tree had changes that were not committed", Wide: true,
			Value: func(b ui.Build) any { return b.Modified },
		},
		{Key: "go", Doc: "the Go release it was built with", Value: func(ui.Build) any { return runtime.Version() }},
		{Key: "platform", Doc: "operating system and processor", Value: func(ui.Build) any { return runtime.GOOS + "/" + runtime.GOARCH }},
	}
	return cmdline.Reports.Command(&cli.Command{
		Name:  "version",
		Usage: "print the version and build",
		Description: cmdline.Describe("",
			"kctl version",
			"kctl version -o json"),
		Flags:  output.Flags(),
		Action: output.Single(s, cols, func(*ui.Session, *cli.Context) (ui.Build, error) { return buildInfo(), nil }),
	})
}
