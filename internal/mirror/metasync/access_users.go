package metasync

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The list of the source's SCRAM users only informs the operator which users to create locally. It
// is therefore read separately from the ACLs and offsets, nothing waits for it, and a failure
// results only in a note.

// usersTimeout bounds one attempt to list the source's users.
const usersTimeout = 2 * time.Second

// ListUsers reads the source's SCRAM users for the report. It does nothing while another call is
// under way.
func (c *Syncer) ListUsers(ctx context.Context, source *kgo.Client) {
	if !c.usersLock.TryLock() {
		return
	}
	defer c.usersLock.Unlock()
	im := c.o.Image()
	if m, exists := metadata.MirrorsOf(im).Get(c.name); exists {
		c.users.Store(new(c.usersReport(ctx, source, mirror.AccessScopeOf(im, m).Adopted)))
	}
}

// usersReport lists the source's users that do not exist locally. For a mirror that has adopted
// topics, it also lists the users that exist only locally, because the source may have deleted
// them.
func (s *Service) usersReport(ctx context.Context, source *kgo.Client, adopted bool) (e kctlmsg.MirrorMetadata) {
	ctx, cancel := context.WithTimeout(ctx, usersTimeout)
	defer cancel()
	read := sourcecluster.SCRAMUsers(ctx, source)
	users, err := read.Value(), read.Err()
	switch {
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		e.MissingPermissions = append(e.MissingPermissions,
			notef("Users cannot be read from the source. Grant Describe on the source cluster."))
	case err != nil && !errors.Is(err, kerr.UnsupportedVersion):
		e.Skipped = append(e.Skipped, notef("The list of users to create may be incomplete: %s.", err))
	}
	here := mirror.SCRAMUsers(s.o.Image().Security())
	if adopted && err == nil {
		atSource := setOf(users)
		for _, name := range slices.Sorted(maps.Keys(here)) {
			if !atSource[name] {
				n := notef("User %.200q exists only in this cluster, and can still authenticate; if the user was "+
					"deleted from the source, run %s against this cluster.",
					name, humanize.Command("`kctl user delete %s`", name))
				n.Kind = kctlmsg.MirrorNoteWarning
				e.Skipped = append(e.Skipped, n)
			}
		}
	}
	e.UsersToCreate = slices.DeleteFunc(users, func(name string) bool { return here[name] || s.o.HasUser(name) })
	return e
}

// withUsers adds the report on the source's SCRAM users to the report on its ACLs and quotas.
func withUsers(access, users kctlmsg.MirrorMetadata) kctlmsg.MirrorMetadata {
	all := slices.Concat(access.UsersToCreate, users.UsersToCreate)
	slices.Sort(all)
	access.UsersToCreate = slices.Compact(all)
	access.Skipped = slices.Concat(access.Skipped, users.Skipped)
	access.MissingPermissions = slices.Concat(access.MissingPermissions, users.MissingPermissions)
	return access
}
