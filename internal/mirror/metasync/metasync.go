// Package metasync copies the metadata that a mirror needs in addition to records: the committed
// offsets and the settings of groups, ACLs and quotas. Package mirror decides what is written.
//
// On the controller, one Syncer for each mirror reads this metadata from the source. It proposes
// ACLs, quotas and group settings to the metadata log itself, and sends each group's offsets to the
// local broker that coordinates the group, whose Service commits them. This package has no loop of
// its own: package control calls it for each round.
package metasync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/coordinator"
	shareadmin "github.com/karstlog/karst/internal/group/share/admin"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// maxNotes is the most notes that one list in a mirror's status has. A source can have thousands of
// groups, each with a note.
const maxNotes = 100

// Options has the parts of the broker that a Service uses.
type Options struct {
	ID      metadata.BrokerID
	Image   func() *metadata.Image
	Propose func(context.Context, metadata.Command) error
	Link    wire.Caller // calls other brokers; nil if this broker is the only one
	Wall    func() time.Time
	View    func() controller.View // validates the settings of groups

	Replicas    *replica.Set
	Groups      *coordinator.Coordinator
	Share       *shareadmin.Admin
	EnsureTopic func()        // starts creating __consumer_offsets
	Retention   time.Duration // offsets.retention.minutes

	Audit         *audit.Logger // nil if there is no audit log
	Authorization config.Authorization
	HasUser       func(name string) bool // whether a listener's settings define a user
}

// Service is one broker's part of the work: on the controller it creates a Syncer for each mirror,
// and on every broker it commits the offsets of the groups that the broker coordinates.
type Service struct{ o Options }

// New returns a Service. It starts no goroutine.
func New(o Options) *Service { return &Service{o} }

// SuperUsers returns the principals in super.users.
func (s *Service) SuperUsers() []string { return s.o.Authorization.SuperUsers }

// Syncer copies the group offsets, ACLs and quotas of one mirror. Its methods are safe for
// concurrent use.
type Syncer struct {
	*Service
	name   string
	memory groupMemory

	// Each sync of offsets or ACLs holds its lock from reading the source until it has written to
	// this cluster, so that older values never overwrite newer ones.
	groupsLock, accessLock tasks.Semaphore
	seen                   map[string]*sourcecluster.Group // the last read of each group, by id; guarded by groupsLock
	finished               bool                            // groups is from a cutover's last round; guarded by groupsLock
	usersLock              sync.Mutex                      // held while ListUsers runs
	needsRetry             atomic.Bool                     // see NeedsRetry

	// These are the latest results for groups, for ACLs and quotas, and for SCRAM users.
	groups, access, users atomic.Pointer[kctlmsg.MirrorMetadata]
}

// NewSyncer returns a Syncer for the named mirror, without any state from earlier rounds.
func (s *Service) NewSyncer(name string) *Syncer {
	c := &Syncer{Service: s, name: name, groupsLock: make(tasks.Semaphore, 1), accessLock: make(tasks.Semaphore, 1)}
	c.memory = groupMemory{copied: map[uuid.UUID][]string{}}
	c.seen = map[string]*sourcecluster.Group{}
	c.groups.Store(&kctlmsg.MirrorMetadata{})
	c.access.Store(&kctlmsg.MirrorMetadata{})
	c.users.Store(&kctlmsg.MirrorMetadata{})
	return c
}

// Report returns which group offsets, ACLs and quotas were last copied, and which could not be
// copied.
func (c *Syncer) Report() kctlmsg.MirrorMetadata {
	return mergeReports(*c.groups.Load(), withUsers(*c.access.Load(), *c.users.Load()))
}

// Preview counts the groups, ACLs and quotas that a new mirror of the given topics would copy.
// values are that mirror's settings. It writes nothing.
func (s *Service) Preview(ctx context.Context, source *kgo.Client, values map[string]string, topics []string,
) (kctlmsg.MirrorMetadata, error) {
	settings, err := mirror.ParseSettings(values)
	if err != nil {
		return kctlmsg.MirrorMetadata{}, err
	}
	groups, report := s.previewGroups(ctx, source, sourcecluster.NewGroupQuery(values, settings, setOf(topics)))
	access, err := s.previewAccess(ctx, source, values, topics, groups.IDsWithOffsets())
	return mergeReports(report, access), errors.Join(groups.Err, err)
}

// mirror returns the mirror as it is now, or nil if it is gone.
func (c *Syncer) mirror() (*metadata.Mirror, mirror.Settings, error) {
	m, ok := metadata.MirrorsOf(c.o.Image()).Get(c.name)
	if !ok {
		return nil, mirror.Settings{}, nil
	}
	settings, err := mirror.ParseSettings(m.Settings)
	if err != nil {
		return nil, settings, err
	}
	return m, settings, nil
}

func mergeReports(groups, access kctlmsg.MirrorMetadata) kctlmsg.MirrorMetadata {
	access.Groups = groups.Groups
	access.Skipped = slices.Concat(capNotes(groups.Skipped), capNotes(access.Skipped))
	access.MissingPermissions = slices.Concat(capNotes(groups.MissingPermissions), access.MissingPermissions)
	return access
}

// capNotes shortens a list to maxNotes notes, plus one that reports how many were omitted.
func capNotes(notes []kctlmsg.MirrorNote) []kctlmsg.MirrorNote {
	if len(notes) <= maxNotes {
		return notes
	}
	return append(notes[:maxNotes:maxNotes], notef("%d more similar notes are omitted.", len(notes)-maxNotes))
}

func notef(format string, args ...any) kctlmsg.MirrorNote {
	text := fmt.Sprintf(format, args...)
	if strings.HasSuffix(text, "..") && !strings.HasSuffix(text, "...") { // Kafka's errors end with a period
		text = strings.TrimSuffix(text, ".")
	}
	return kctlmsg.MirrorNote{Text: strings.ToValidUTF8(text, "?")}
}

// groupNotef returns a note that reads `Group "id" ...`, with the formatted text as its end.
func groupNotef(id, format string, args ...any) kctlmsg.MirrorNote {
	n := notef("Group %.200q %s.", id, fmt.Sprintf(format, args...))
	n.Group = strings.ToValidUTF8(id, "?")
	return n
}

func setOf(names []string) map[string]bool {
	set := map[string]bool{}
	for _, name := range names {
		set[name] = true
	}
	return set
}
