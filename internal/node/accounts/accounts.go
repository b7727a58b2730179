// Package accounts creates a broker's initial users, from its settings and from the first-users
// file in its data directory. On the controller, it also removes expired delegation tokens.
package accounts

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/security/delegation"
	"github.com/karstlog/karst/internal/security/firstusers"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// startTimeout is how long Start retries a failed creation of users. Run continues the retries.
	startTimeout  = time.Second
	retryInterval = 100 * time.Millisecond
)

// Manager creates the initial users and removes expired tokens on one broker. Call Start before
// clients are served, and then Run.
type Manager struct {
	Config       *config.Broker
	InMemory     bool // there is no data directory
	Store        cluster.SecurityAdmin
	IsController func() bool
	Now          func() time.Time // the clock for token expiry
	Logger       *slog.Logger
	Failures     *taskhealth.Tracker
	Audit        *audit.Logger

	pending []firstusers.User
}

// Start creates the users of the first-users file and of the settings.
func (k *Manager) Start(ctx context.Context) error {
	if err := k.load(); err != nil {
		return fmt.Errorf("failed to load the initial users: %w", err)
	}
	limited, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := k.createPending(ctx, limited.Done()); err != nil {
		k.Logger.Warn("cannot create the initial users yet; retrying", "err", err)
		k.Failures.Report(firstUsersWork(), err)
	}
	return ctx.Err()
}

func firstUsersWork() taskhealth.Task {
	return taskhealth.Task{Kind: taskhealth.KindInitialSetup, Name: "the initial users"}
}

// Run finishes the work of Start, and removes expired tokens until ctx ends.
func (k *Manager) Run(ctx context.Context) error {
	_ = k.createPending(ctx, ctx.Done()) // fails only when ctx ends
	k.Failures.Report(firstUsersWork(), nil)
	removal := taskhealth.Task{Kind: taskhealth.KindController, Name: "the removal of expired delegation tokens"}
	for timeutil.Sleep(ctx.Done(), k.Config.DelegationTokens.CheckInterval) {
		now := k.Now().UnixMilli()
		if !k.IsController() || len(delegation.ExpiredTokenIDs(k.Store.State().AllTokens(), now)) == 0 {
			k.Failures.Report(removal, nil)
			continue
		}
		err := k.Store.Alter(ctx, func(s *metadata.Security) (cmd metadata.AlterSecurity, _ error) {
			for _, id := range delegation.ExpiredTokenIDs(s.AllTokens(), now) {
				cmd.Delete = append(cmd.Delete, metadata.DelegationToken{ID: id})
			}
			return cmd, nil
		})
		k.Failures.Report(removal, err)
		if err != nil && ctx.Err() == nil {
			k.Logger.Warn("cannot remove expired delegation tokens", "err", err)
		}
	}
	return nil
}

// load adds the configured users that do not exist yet to the first-users file, and reads that
// file.
func (k *Manager) load() (err error) {
	for _, given := range k.Config.FirstUsers {
		if userExists(k.Store.State(), given.Name) || k.wasDeletedSinceRequest(firstusers.User{Name: given.Name}) {
			continue
		}
		u, err := firstusers.NewUser(given.Name, given.Password)
		if err != nil {
			return err
		}
		u.Admin = given.Admin
		k.pending = append(k.pending, u)
	}
	if k.InMemory {
		return nil
	}
	if len(k.pending) > 0 {
		if err := firstusers.Add(k.Config.Data, k.pending...); err != nil {
			return err
		}
	}
	k.pending, err = firstusers.Read(k.Config.Data)
	return err
}

// createPending creates the pending users and then removes the file. It retries until stop is closed.
func (k *Manager) createPending(ctx context.Context, stop <-chan struct{}) error {
	if len(k.pending) == 0 {
		return nil
	}
	for len(k.pending) > 0 {
		if err := k.create(ctx, k.pending[0]); err == nil {
			k.pending = k.pending[1:]
		} else if !timeutil.Sleep(stop, retryInterval) {
			return err
		}
	}
	if k.InMemory {
		return nil
	}
	if err := firstusers.Remove(k.Config.Data); err != nil {
		k.Logger.Error("cannot remove the initial users file (first-users) from the data directory; remove it "+
			"manually, because it contains password hashes", "err", err)
	}
	return nil
}

var errExists, errDeleted = errors.New("the user exists"), errors.New("the user was deleted")

// wasDeletedSinceRequest reports, and logs, whether a pending user has been deleted since its creation
// was requested.
func (k *Manager) wasDeletedSinceRequest(u firstusers.User) bool {
	if k.Store.Revocations().UserDeletedAt("User:"+u.Name) <= u.RequestedMillis {
		return false
	}
	k.Logger.Warn("an initial user was deleted and will not be recreated; remove the user from the configuration, or "+
		"recreate it with kctl user create --data", "user", u.Name)
	k.Audit.Log(audit.Event{Kind: audit.KindChange, Request: firstusers.FileName, Detail: "user " + u.Name + " stays deleted"})
	return true
}

func (k *Manager) create(ctx context.Context, u firstusers.User) error {
	cmd := createUserCommand(u)
	err := k.Store.Alter(ctx, func(s *metadata.Security) (metadata.AlterSecurity, error) {
		if userExists(s, u.Name) {
			return cmd, errExists
		}
		if k.wasDeletedSinceRequest(u) {
			return cmd, errDeleted
		}
		return cmd, nil
	})
	if errors.Is(err, errExists) {
		k.Logger.Info("initial user already exists and is left unchanged", "user", u.Name)
		return nil
	} else if errors.Is(err, errDeleted) {
		return nil
	} else if err != nil {
		return err
	}
	detail := "create user " + u.Name
	if u.Admin {
		detail += " with ACLs that allow everything"
	}
	k.Logger.Info("initial user created", "user", u.Name, "admin", u.Admin)
	k.Audit.Log(audit.Event{
		Kind: audit.KindChange, Allowed: true, Request: firstusers.FileName, Detail: detail, Outcome: audit.OutcomeDone,
	})
	return nil
}

func userExists(s *metadata.Security, user string) bool {
	return slices.ContainsFunc(scram.Mechanisms, func(m scram.Mechanism) bool {
		_, ok := s.Credential(user, m)
		return ok
	})
}

// createUserCommand returns the command that creates a user. Its precondition resolves the race
// between brokers that start at the same time.
func createUserCommand(u firstusers.User) (cmd metadata.AlterSecurity) {
	for _, m := range scram.Mechanisms {
		cmd.IfAbsent = append(cmd.IfAbsent, metadata.CredentialKey(u.Name, m))
	}
	for _, c := range u.Credentials {
		cmd.Put = append(cmd.Put, metadata.SCRAMCredential{User: u.Name, Credential: c})
	}
	if !u.Admin {
		return cmd
	}
	for t := acl.Topic; t <= acl.User; t++ {
		a := metadata.ACL{
			Type: t, Name: acl.Wildcard, Pattern: acl.Literal,
			Principal: "User:" + u.Name, Host: acl.Wildcard, Operation: acl.All, Permission: acl.Allow,
		}
		if t == acl.Cluster {
			a.Name = acl.ClusterResourceName
		}
		cmd.Put = append(cmd.Put, a)
	}
	return cmd
}
