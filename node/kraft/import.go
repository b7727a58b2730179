package kraft

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/security/acl"
	"github.com/karstlog/karst/security/quota"
	"github.com/karstlog/karst/storage/dirstate"
)

const recordsPerCommand = 100

// Import copies Kafka's metadata into a new cluster whose topics are already imported. It can be repeated after a crash.
type Import struct {
	FS     vfs.FS
	Dirs   []string // searched in order for DirName
	Quorum *quorum.Quorum
	Static map[string]string // the broker's settings
	// Authorizer says that ACLs will be enforced. An unreadable log then stops the start, since it may hold Deny rules.
	Authorizer bool
	Logger     *slog.Logger
}

// Run performs the import.
func (i Import) Run(ctx context.Context) error {
	if _, served := i.find(dirstate.StartFile); served {
		// Kafka's log is outdated by now: it would bring back deleted users, and retention limits that were raised.
		i.Logger.Warn("Karst has served these directories before: users, ACLs, quotas and settings must be created again")
		return nil
	}
	dir, found := i.find(DirName)
	if !found {
		i.Logger.Warn("found no " + DirName + " to import: users, ACLs, quotas and settings must be created again")
		return nil
	}
	s, err := Read(i.FS, dir)
	switch {
	case err != nil && i.Authorizer:
		return fmt.Errorf("import Kafka's metadata: %w; restore %s from another node, or move it away to import only topics", err, DirName)
	case err != nil:
		i.Logger.Error("Kafka's metadata log is unreadable: users, ACLs, quotas and settings are not imported", "err", err)
		return nil
	case s.TornBytes > 0:
		i.Logger.Warn("Kafka's metadata log ends inside a batch: its last changes are not imported", "bytes", s.TornBytes)
	}
	return i.store(ctx, s)
}

func (i Import) store(ctx context.Context, s *State) error {
	commands := i.settings(s)
	records := i.records(s)
	if len(records) > 0 {
		if err := i.Quorum.Propose(ctx, metadata.SetLevel(metadata.SupportedLevel())); err != nil {
			return err
		}
	}
	for chunk := range slices.Chunk(records, recordsPerCommand) {
		commands = append(commands, metadata.AlterSecurity{Put: chunk})
	}
	if err := i.Quorum.Propose(ctx, commands...); err != nil {
		return fmt.Errorf("import Kafka's metadata: %w", err)
	}
	now := i.Quorum.Image().Security()
	i.Logger.Info("Kafka's metadata imported",
		"credentials", now.Users.Len(), "acls", now.ACLs.Len(), "quotas", now.Quotas.Len(), "tokens", now.Tokens.Len())
	if now.ACLs.Len() > 0 && !i.Authorizer {
		i.Logger.Warn("the imported ACLs are not enforced: set authorizer.class.name")
	}
	return nil
}

// find returns the path of a name in the first directory that has it.
func (i Import) find(name string) (string, bool) {
	for _, dir := range i.Dirs {
		path := filepath.Join(dir, name)
		if _, err := i.FS.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			return path, true
		}
	}
	return "", false
}

// records returns the valid records, and warns about the others.
func (i Import) records(s *State) []metadata.Record {
	return slices.DeleteFunc(slices.Collect(maps.Values(s.Records)), func(r metadata.Record) bool {
		var name string
		var err error
		switch r := r.(type) {
		case metadata.SCRAMCredential:
			name, err = "user "+r.User, r.Check()
		case metadata.ACL:
			name, err = acl.Binding(r).String(), acl.Binding(r).Check()
		case metadata.Quota:
			name, err = quota.Describe(quota.Parts(r.Entity)), quota.Check(r)
		}
		if err != nil {
			i.Logger.Warn("a record of Kafka's is not imported", "record", name, "err", err)
		}
		return err != nil
	})
}

// settings returns the commands for the settings of groups and of imported topics. Brokers' settings may hold Kafka's
// addresses and secrets, so only their names are logged.
func (i Import) settings(s *State) (commands []metadata.Command) {
	view := controller.View{Image: i.Quorum.Image(), Static: i.Static}
	for r, values := range s.Configs {
		t, imported := view.Image.Topic(r.Name)
		switch {
		case len(values) == 0:
		case r.Type == metadata.ResourceBroker:
			i.Logger.Warn("Kafka's run-time broker settings are not imported", "broker", r.Name, "names", slices.Sorted(maps.Keys(values)))
		case r.Type != metadata.ResourceTopic || imported && s.Topics[t.ID] == r.Name && !metadata.IsInternal(r.Name):
			if cmd := i.settingsOf(view, r, values); len(cmd.Set) > 0 {
				commands = append(commands, cmd)
			}
		}
	}
	return commands
}

// settingsOf takes all settings of a resource if they are valid together, and otherwise as many as it can.
func (i Import) settingsOf(view controller.View, r metadata.Resource, values map[string]string) (cmd metadata.SetConfigs) {
	var all, valid []controller.ConfigOp
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if !strings.HasSuffix(name, ".throttled.replicas") { // these name Kafka's brokers
			all = append(all, controller.ConfigOp{Name: name, Op: controller.OpSet, Value: new(values[name])})
		}
	}
	if whole, err := view.AlterConfigs(controller.ConfigChange{Resource: r, Ops: all}); err == nil {
		return whole
	}
	for _, op := range all {
		more, err := view.AlterConfigs(controller.ConfigChange{Resource: r, Ops: append(valid, op)})
		if err != nil {
			i.Logger.Warn("a setting of Kafka's is not imported", "resource", r.Name, "name", op.Name, "err", err)
			continue
		}
		cmd, valid = more, append(valid, op)
	}
	return cmd
}
