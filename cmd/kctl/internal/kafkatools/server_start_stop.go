package kafkatools

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/internal/node/configload"
)

func serverStartTool() Tool {
	return Tool{
		name: "kafka-server-start", usage: "run a broker from a server.properties file",
		operands: true, short: map[string]string{"-daemon": "daemon"},
		options: []toolOption{
			{"override", valueOption, "override a setting from the file with `NAME=VALUE`; repeatable"},
			{"daemon", switchOption, "run in the background, and write output to kafkaServer.out in $LOG_DIR (default ./logs)"},
			{"version", switchOption, "print the version"},
		},
		examples: []string{
			"kctl kafka-server-start server.properties",
			"kctl kafka-server-start -daemon server.properties --override num.partitions=6",
		},
		run: serverStart,
	}
}

func serverStart(a *toolCall) error {
	if len(a.operands) != 1 {
		return exit.Usagef("USAGE: kafka-server-start [-daemon] server.properties [--override property=value]*")
	}
	loaded, err := launch.LoadBrokerConfig(a.s, configload.Options{
		File: a.operands[0], Sets: a.values["override"], Environ: os.Environ(), KafkaCompat: true,
	})
	if err != nil {
		return err
	}
	if a.has("daemon") {
		return startDaemon(a)
	}
	if unregister, err := registerServer(loaded.Broker.NodeID); err != nil {
		loaded.Warnings = append(loaded.Warnings, configload.Warning{
			Names: []string{"TMPDIR"}, Text: "kafka-server-stop will not find this broker: " + err.Error(),
		})
	} else {
		defer unregister()
	}
	return launch.RunBroker(a.ctx, a.s, loaded, true)
}

// startDaemon starts the same command line without -daemon as a background process, in a new
// session.
func startDaemon(a *toolCall) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	dir := cmp.Or(a.s.Getenv("LOG_DIR"), "logs")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("%w; set LOG_DIR to a directory for the broker's output", err)
	}
	out, err := os.OpenFile(filepath.Join(dir, "kafkaServer.out"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer func() { _ = out.Close() }()
	cmd := exec.Cmd{
		Path: program, Args: []string{a.tool.name, a.operands[0]}, Stdout: out, Stderr: out, SysProcAttr: launch.DetachedProcAttr(),
	}
	for _, setting := range a.values["override"] {
		cmd.Args = append(cmd.Args, "--override", setting)
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	a.s.Info("started process %d; its output is written to %s", cmd.Process.Pid, out.Name())
	return cmd.Process.Release()
}

// serverLockPattern returns the name pattern of the files in the temporary directory by which
// kafka-server-stop finds brokers. A broker holds a lock on its file and the kernel reports the
// lock's holder, so a stale file never identifies an unrelated process.
func serverLockPattern(nodeID string) string { return "karst-server." + nodeID + ".*.lock" }

func registerServer(nodeID int32) (unregister func(), err error) {
	f, err := os.CreateTemp("", serverLockPattern(strconv.Itoa(int(nodeID))))
	if err != nil {
		return nil, err
	}
	unregister = func() {
		_ = os.Remove(f.Name())
		_ = f.Close()
	}
	_ = f.Chmod(0o644 | os.ModeSticky) // systemd-tmpfiles spares sticky files; not every system allows the bit
	if err := launch.LockFile(f); err != nil {
		unregister()
		return nil, err
	}
	return unregister, nil
}

func serverStopTool() Tool {
	return Tool{
		name: "kafka-server-stop", usage: "stop the brokers that kafka-server-start started on this machine",
		options: []toolOption{
			{"node-id", valueOption, "stop only the broker with this `ID`"},
			{"process-role", valueOption, "`ROLE`: broker or controller; every Karst broker has both roles"},
		},
		examples: []string{"kctl kafka-server-stop", "kctl kafka-server-stop --node-id=1"},
		run:      serverStop,
	}
}

func serverStop(a *toolCall) error {
	if _, err := a.int("node-id", 0); err != nil {
		return err
	}
	switch role := a.value("process-role"); role {
	case "", "broker", "controller", "broker,controller", "controller,broker":
	default:
		return exit.Usagef("--process-role %s: expected broker or controller", role)
	}
	locks, err := filepath.Glob(filepath.Join(os.TempDir(), serverLockPattern(cmp.Or(a.value("node-id"), "*"))))
	if err != nil {
		return err
	}
	var results []error
	for _, name := range locks {
		if pid, held := launch.FileLockHolder(name); held {
			results = append(results, terminate(pid))
		}
	}
	if len(results) == 0 {
		return toolError("No kafka server to stop")
	}
	return errors.Join(results...)
}

func terminate(pid int) error {
	p, err := os.FindProcess(pid)
	if err == nil {
		err = p.Signal(syscall.SIGTERM)
	}
	if err != nil {
		return fmt.Errorf("failed to stop process %d: %w", pid, err)
	}
	return nil
}
