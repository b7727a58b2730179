// Package launch loads a broker's settings and runs it in this process, for `kctl serve` and for
// the Kafka-compatible tools. [LoadBrokerConfig] reads the settings. [RunBroker] handles everything
// that concerns the process: logging, signals, memory limits, dropping root privileges, the startup
// banner and systemd notifications.
package launch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/util/vfs"
)

// LoadBrokerConfig reads a broker's settings. If they have errors, it prints the warnings too, so
// that the user can correct everything in one pass.
func LoadBrokerConfig(s *ui.Session, o configload.Options) (*configload.LoadedConfig, error) {
	if o.ReadFile == nil {
		o.ReadFile = func(name string) ([]byte, error) { return ui.ReadFile(s.Interrupt, name) }
	}
	loaded, err := configload.Load(o)
	if err == nil {
		loaded.Warnings = append(loaded.Warnings, secretsInArguments(o.Sets)...)
		return loaded, nil
	}
	if loaded != nil {
		PrintWarnings(s, loaded.Warnings)
	}
	return nil, &exit.Error{Status: exit.Usage, Text: err.Error(), Advice: "run `kctl config explain KEY` to see the " +
		"valid values of a setting"}
}

// secretsInArguments warns of the name=value arguments that put a secret into the process list.
func secretsInArguments(sets []string) (warnings []configload.Warning) {
	for _, set := range sets {
		name, value, _ := strings.Cut(set, "=")
		name, value = strings.TrimSpace(name), strings.TrimSpace(value)
		o, known := config.Lookup(config.ScopeBroker, name)
		if name == "karst.store.key" { // it may be the path of a file with the keys
			if _, err := os.Stat(value); err == nil {
				continue
			}
		}
		if known && o.IsSecretValue(value) && value != "" && !strings.Contains(value, "${") {
			warnings = append(warnings, configload.Warning{
				Names: []string{name},
				Text: "a secret on the command line is visible to other users on this host; put it in the " +
					"properties file instead",
			})
		}
	}
	return warnings
}

func PrintWarnings(s *ui.Session, warnings []configload.Warning) {
	for _, w := range warnings {
		s.Info("warning: %s", w)
	}
}

// RunBroker runs the broker until ctx is done. With asKafka it also prints the lines that Kafka
// logs when it has started.
func RunBroker(ctx context.Context, s *ui.Session, loaded *configload.LoadedConfig, asKafka bool) error {
	ctx, stop := untilHangup(ctx)
	defer stop()
	log, level := newLogger(s, loaded)
	loaded.LogWarnings(log)
	if loaded.Broker.Cluster.Enabled {
		if err := mlockExecutable(); err != nil {
			log.Debug("cannot lock the executable in memory, so it may be paged out; raise the memlock limit", "err", err)
		}
	}
	if loaded.CompatImage {
		if err := dropRoot(slices.Concat(loaded.Broker.LogDirs, []string{loaded.Broker.Data})); err != nil {
			return err
		}
	}
	if loaded.FirstStartup {
		if err := loaded.MarkEnvMigrated(vfs.OS()); errors.Is(err, syscall.ENOSPC) {
			return &exit.Error{Err: err, Advice: node.FullDiskAdvice}
		} else if err != nil {
			return explainStartError(err, loaded)
		}
	}
	tuneMemory(loaded.Broker.Process.MemoryLimit)
	n := node.New(node.Options{
		Config: loaded.Broker, Static: loaded.Static, Logger: log, Level: level, Version: s.Build.Version,
		PeriodicHealthChecks: true,
		Fatal: func(err error) {
			if node.IsRemovedError(err) {
				return // the node shuts down cleanly
			}
			log.Error("broker is exiting after a fatal error", "err", err)
			os.Exit(1) // goroutines blocked in I/O would keep the sockets open
		},
	})
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	select {
	case err := <-done:
		return explainStartError(err, loaded)
	case <-n.Ready():
	}
	// An existing directory is migrated only now. A process that fails to start, for example because
	// the directory is in use, may not have the broker's real environment.
	if err := loaded.MarkEnvMigrated(vfs.OS()); err != nil {
		log.Warn("failed to record the migration of the settings; the next startup repeats it", "err", err)
	}
	hideFromGit(loaded.Broker.Data)
	releasing, stopReleasing := context.WithCancel(ctx)
	defer stopReleasing()
	go releaseAfterGrowth(releasing, releaseAfter, releaseMemory)
	b := newBanner(n, loaded.Broker, s.Build.Version, programName(os.Args[0], os.Executable))
	if asKafka {
		b.kafkaLines = kafkaReadyLines(n.ID())
	}
	if _, json := log.Handler().(*slog.JSONHandler); json && !s.OutTTY {
		b.writeJSON(s.Out)
	} else {
		b.writeText(s.Out)
	}
	if err := s.Flush(); err != nil {
		log.Warn("failed to print the startup banner", "err", err)
	}
	notifySystemd(s.Getenv("NOTIFY_SOCKET"), "READY=1", log)
	var err error
	select {
	case err = <-done:
		notifySystemd(s.Getenv("NOTIFY_SOCKET"), "STOPPING=1", log)
	case <-ctx.Done():
		notifySystemd(s.Getenv("NOTIFY_SOCKET"), "STOPPING=1", log)
		err = <-done
	}
	if node.IsRemovedError(err) {
		log.Info("stopped: this broker was removed from its cluster")
		return nil
	}
	if err != nil {
		log.Error("stopped", "err", err)
		return err
	}
	log.Info("stopped")
	return nil
}

// untilHangup returns a context that also ends when the terminal is closed, except under nohup.
// Further hangups do nothing, since the shell and the kernel each send one.
func untilHangup(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	hangup := make(chan os.Signal, 1)
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(hangup, syscall.SIGHUP)
	}
	go func() {
		select {
		case <-hangup:
			signal.Ignore(syscall.SIGPIPE) // a process that reads the log, such as tee, has exited too
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(); signal.Stop(hangup) }
}

// hideFromGit keeps the default data directory, which often lies in a project, out of `git add .`.
func hideFromGit(data string) {
	file := filepath.Join(data, ".gitignore")
	if _, err := os.Lstat(file); err != nil && filepath.Clean(data) == "karst-data" {
		_ = os.WriteFile(file, []byte("*\n"), 0o640) // the broker does not need it
	}
}

func explainStartError(err error, loaded *configload.LoadedConfig) error {
	if denied, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(denied, fs.ErrPermission) {
		return &exit.Error{Err: err, Advice: permissionAdvice(loaded.CompatImage)}
	}
	return err
}

// permissionAdvice returns the advice for a file that the broker may not access. The advice gives
// numeric user ids, because a container has no names for its users and a bind mount keeps the
// host's owner.
func permissionAdvice(compatImage bool) string {
	if compatImage {
		return "start the container as root once (user: root), so that it can change the owner of the volume to uid " +
			"1001, the user that the broker runs as"
	}
	return fmt.Sprintf("the broker runs as uid %d; make that user the owner of the broker's directories and key "+
		"files with `chown -R %[1]d:%d PATH` (for a bind mount, run this on the host)", os.Geteuid(), os.Getegid())
}

// newLogger returns a logger in text or JSON format; by default, text is used on a terminal. The
// level may be changed at any time.
func newLogger(s *ui.Session, l *configload.LoadedConfig) (*slog.Logger, *slog.LevelVar) {
	level := &slog.LevelVar{}
	_ = level.UnmarshalText([]byte(l.Broker.Process.LogLevel)) // checked when it was loaded
	opts := &slog.HandlerOptions{Level: level}
	format := l.Broker.Process.LogFormat
	if format == "text" || format == "auto" && s.ErrTTY {
		return slog.New(slog.NewTextHandler(s.Stderr, opts)), level
	}
	return slog.New(slog.NewJSONHandler(s.Stderr, opts)), level
}
