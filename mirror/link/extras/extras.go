// Package extras copies what a mirror has beside records: the offsets of groups, ACLs and quotas.
//
// The controller reads them from the source. It proposes ACLs and quotas itself, and hands each
// group's offsets to the broker that coordinates the group here. Package mirror decides what is
// written. Nothing in this package runs by itself: the controller's loop calls it.
package extras

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/group/coordinator"
	shareadmin "github.com/karstlog/karst/group/share/admin"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/audit"
)

// maxNotes limits each list of a status. A source can have thousands of groups.
const maxNotes = 100

// Options names the parts of a broker that the copies use.
type Options struct {
	ID      metadata.BrokerID
	Image   func() *metadata.Image
	Propose func(context.Context, metadata.Command) error
	Link    wire.Caller // nil: the broker is alone
	Wall    func() time.Time

	Replicas    *replica.Set
	Groups      *coordinator.Coordinator
	Share       *shareadmin.Admin
	EnsureTopic func()        // starts creating __consumer_offsets
	Retention   time.Duration // of offsets

	Audit      *audit.Logger          // nil: none
	Authorizer bool                   // whether this cluster enforces ACLs
	HasUser    func(name string) bool // whether a listener's settings define a user
}

// Service is one broker's part in the copies.
type Service struct{ o Options }

// New starts nothing.
func New(o Options) *Service { return &Service{o} }

// Copier copies for one mirror. Its methods are safe for concurrent use.
type Copier struct {
	*Service
	name string

	// A round holds its turn from the read to the write, so that an older read is never written last.
	groupsLock, accessLock contextMutex
	seen                   map[string]*sourceGroup // by id; guarded by groupsLock

	groups, access atomic.Pointer[private.MirrorExtras] // of the last rounds
}

// Copier returns a Copier that knows nothing of earlier rounds.
func (s *Service) Copier(name string) *Copier {
	c := &Copier{Service: s, name: name, groupsLock: make(contextMutex, 1), accessLock: make(contextMutex, 1)}
	c.seen = map[string]*sourceGroup{}
	c.groups.Store(&private.MirrorExtras{})
	c.access.Store(&private.MirrorExtras{})
	return c
}

// Report is what the last rounds have found.
func (c *Copier) Report() private.MirrorExtras { return merge(*c.groups.Load(), *c.access.Load()) }

// Survey says what a new mirror would copy for some topics. It writes nothing.
func (s *Service) Survey(ctx context.Context, source *kgo.Client, values map[string]string, topics []string,
) (private.MirrorExtras, error) {
	settings, err := mirror.ParseSettings(values)
	if err != nil {
		return private.MirrorExtras{}, err
	}
	groups := readGroups(ctx, source, groupQuery{filter: settings.Groups, topics: setOf(topics)})
	access := readAccess(ctx, source, values)
	plan := mirror.PlanAccess(access.SourceAccess, settings.ACLs, &metadata.Mirror{}, s.o.Image().Security())
	return merge(groups.report(), s.accessReport(access, plan)), errors.Join(groups.err, access.err)
}

// mirror returns the mirror as it is now, or nil if it is gone.
func (c *Copier) mirror() (*metadata.Mirror, mirror.Settings, error) {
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

func merge(groups, access private.MirrorExtras) private.MirrorExtras {
	access.Groups = groups.Groups
	access.Skipped = slices.Concat(capNotes(groups.Skipped), capNotes(access.Skipped))
	access.MissingRights = slices.Concat(capNotes(groups.MissingRights), access.MissingRights)
	return access
}

func capNotes(notes []private.MirrorNote) []private.MirrorNote {
	if len(notes) <= maxNotes {
		return notes
	}
	return append(notes[:maxNotes:maxNotes], notef("There are %d more like these.", len(notes)-maxNotes))
}

func notef(format string, args ...any) private.MirrorNote {
	return private.MirrorNote{Text: strings.ToValidUTF8(fmt.Sprintf(format, args...), "?")}
}

// groupNotef is a sentence that begins with a group's name.
func groupNotef(id, format string, args ...any) private.MirrorNote {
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

// contextMutex is a lock whose wait ends with a context.
type contextMutex chan struct{}

func (m contextMutex) lock(ctx context.Context) error {
	select {
	case m <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m contextMutex) unlock() { <-m }
