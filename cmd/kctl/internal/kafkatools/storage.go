package kafkatools

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/security/firstusers"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

func kafkaStorageTool() Tool {
	const unused = "accepted without effect"
	return Tool{
		name: "kafka-storage", usage: "generate a cluster ID, format log directories and show their IDs",
		about: "Compatible with the Apache Kafka tool of the same name, and supports the commands random-uuid, " +
			"format and info. Formatting is optional in Karst; use format to set the cluster ID in advance.",
		operands: true,
		short: map[string]string{
			"-c": "config", "-t": "cluster-id", "-g": "ignore-formatted", "-s": "standalone", "-N": "no-initial-controllers",
			"-I": "initial-controllers", "-r": "release-version", "-f": "feature", "-S": "add-scram",
		},
		options: []toolOption{
			{"config", valueOption, "the broker's server.properties `FILE`"},
			{"cluster-id", valueOption, "`ID` of the cluster, from random-uuid"},
			{"ignore-formatted", switchOption, "skip directories that are already formatted"},
			{"standalone", switchOption, "check that the configuration allows this broker to start a standalone cluster"},
			{"initial-controllers", valueOption, "check that the configuration defines the same number of " +
				"controllers as `LIST`"},
			{"no-initial-controllers", switchOption, unused},
			{"release-version", valueOption, "`VERSION`; " + unused},
			{"feature", valueOption, "`NAME=LEVEL`; " + unused},
			{"add-scram", valueOption, "`CREDENTIAL` to create at the first startup: " +
				"SCRAM-SHA-512=[name=NAME,password=SECRET]"},
		},
		examples: []string{
			"kctl kafka-storage random-uuid", "kctl kafka-storage format --cluster-id 4L6g3nShT-eMCtK--X86sw --config server.properties",
		},
		run: runStorage,
	}
}

func runStorage(a *toolCall) error {
	if a.action == "random-uuid" {
		id, err := uuid.New(rand.Reader)
		if err == nil {
			a.print("%s", id)
		}
		return err
	}
	loaded, err := launch.LoadBrokerConfig(a.s, configload.Options{File: a.value("config"), Environ: os.Environ(), KafkaCompat: true})
	if err != nil {
		return err
	}
	if a.action == "info" {
		return showLogDirIDs(a, loaded.Broker)
	}
	return formatLogDirs(a, loaded.Broker)
}

func showLogDirIDs(a *toolCall, b *config.Broker) error {
	var problems []error
	for _, dir := range b.LogDirs {
		m, err := files.ReadMetaProperties(vfs.OS(), dir)
		if errors.Is(err, fs.ErrNotExist) {
			err = toolError("%s is not formatted.", dir)
		}
		problems = append(problems, err)
		if err == nil {
			a.print("Found log directory:\n  %s\n\nFound metadata: {cluster.id=%s, directory.id=%s, node.id=%d, version=%d}\n", dir, m.ClusterID,
				m.DirectoryID, m.NodeID, m.Version)
		}
	}
	return errors.Join(problems...)
}

// formatLogDirs writes meta.properties, from which the broker reads the cluster id at its first
// startup. It validates everything before it writes.
func formatLogDirs(a *toolCall, b *config.Broker) error {
	cluster, err := uuid.Parse(strings.TrimSuffix(a.value("cluster-id"), "=="))
	if err != nil || cluster.IsZero() {
		return exit.Usagef("--cluster-id/-t requires an ID in the format printed by `kafka-storage random-uuid`, not %q",
			a.value("cluster-id"))
	}
	if err := checkFormatOptions(a, b.Cluster); err != nil {
		return err
	}
	m := files.MetaProperties{Version: 1, ClusterID: cluster.String(), NodeID: b.NodeID}
	if m.NodeID < 0 && b.Cluster.Enabled {
		return toolError("node.id must be set to format the directories of a broker in a cluster")
	} else if m.NodeID < 0 {
		m.NodeID = 1 // the id that a single broker takes
	}
	users := make([]firstusers.User, len(a.values["add-scram"]))
	for i, text := range a.values["add-scram"] {
		if users[i], err = parseScramUser(text); err != nil {
			return err
		}
	}
	a.s.Owners.TrackDirs(b.Data)
	a.s.Owners.TrackDirs(b.LogDirs...)
	dirs, err := unformattedDirs(a, b, m.ClusterID)
	if len(dirs) > 0 && len(users) > 0 { // a script that formats at every startup must not recreate deleted users
		err = firstusers.Add(b.Data, users...)
	}
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		if m.DirectoryID, err = uuid.New(rand.Reader); err != nil {
			return err
		}
		if err := os.MkdirAll(dir, 0o750); err != nil {
			return err
		}
		if err := files.WriteMetaProperties(vfs.OS(), dir, m, a.s.Now()); err != nil {
			return err
		}
		a.print("Formatting %s with cluster id %s.", dir, m.ClusterID)
	}
	return nil
}

// checkFormatOptions rejects options that the broker would ignore at its first startup. Only the
// broker's settings determine how it forms a cluster.
func checkFormatOptions(a *toolCall, t config.Cluster) error {
	expected := int(max(t.BootstrapExpect, 1))
	switch controllers := len(config.SplitList(a.value("initial-controllers"))); {
	case controllers > 0 && controllers != expected:
		return toolError("--initial-controllers lists %d controllers, but the settings define a cluster of %d; list "+
			"all controllers in controller.quorum.bootstrap.servers", controllers, expected)
	case a.has("standalone") && expected > 1:
		a.s.Info("warning: the broker will wait for all %d configured controllers; to start standalone, list only "+
			"this broker in controller.quorum.bootstrap.servers", expected)
	}
	return nil
}

func unformattedDirs(a *toolCall, b *config.Broker, cluster string) ([]string, error) {
	var dirs []string
	for _, dir := range b.LogDirs {
		m, err := files.ReadMetaProperties(vfs.OS(), dir)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			dirs = append(dirs, dir)
		case err != nil:
			return nil, err
		case !a.has("ignore-formatted"):
			return nil, toolError("Log directory %s is already formatted. Use --ignore-formatted to ignore this directory and format the others.",
				dir)
		case m.ClusterID != cluster:
			return nil, toolError("Invalid cluster.id in: %s/meta.properties. Expected %s, but read %s", dir, cluster, m.ClusterID)
		}
	}
	if len(dirs) == 0 {
		a.print("All of the log directories are already formatted.")
	} else if _, err := os.Stat(b.Data + "/raft"); err == nil {
		// Formatting would make a disk that is not mounted look like a valid empty one.
		a.print("%s already contains a broker's data; the broker formats new log directories automatically.", b.Data)
		return nil, nil
	}
	return dirs, nil
}
