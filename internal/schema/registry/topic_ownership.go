package registry

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// otherRegistryProtocol is the protocol type of the group in which Confluent's registry and
// Karapace elect their writer.
const otherRegistryProtocol = "sr"

// serveOwnership serves kctlmsg.RegistryTopicPath.
func (u *userCall) serveOwnership(ctx context.Context, uri string) (t kctlmsg.RegistryTopic, err error) {
	_, query, _ := strings.Cut(uri, "?")
	dryRun := query == "dryRun=true"
	if !dryRun && query != "" && query != "dryRun=false" { // a misspelt dry run must not be a real one
		return t, state.Errorf(state.CodeBadRequest, "The only supported parameter is dryRun=true")
	}
	op := state.OperationAlter
	switch u.method {
	case http.MethodGet:
		op = state.OperationDescribe
	case http.MethodPost, http.MethodDelete:
	default:
		return t, state.Errorf(state.CodeNoMethod, "The method must be GET, POST or DELETE.")
	}
	if !u.authorize(aclOperation(op), "").Allowed {
		return t, u.auditIfDenied(&state.Error{
			Code: state.CodeDenied, Message: fmt.Sprintf("Access denied: this operation requires %s on the cluster", op),
			Denied: &state.Permission{Operation: op},
		})
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	now, err := u.catchUpWithLeader(ctx, true)
	if err != nil {
		return t, err
	}
	owned := u.method == http.MethodPost
	// Without a topic there is nothing to adopt yet. If Karst created one, the source's topic could
	// no longer be mirrored.
	if op == state.OperationAlter && now.topic.IsZero() {
		return t, state.Errorf(http.StatusNotFound, "Topic %s does not exist. It is created when the first schema is "+
			"registered.", u.o.Topic)
	}
	changes := op == state.OperationAlter && now.owned != owned
	if changes && !dryRun {
		line := u.auditEvent(audit.KindChange, acl.Alter, "",
			fmt.Sprintf("%s=%v on the topic %s", config.RegistryOwnerKey, owned, u.o.Topic))
		defer func() { u.auditOutcome(line, true, err) }()
	}
	if changes {
		if now, err = u.setTopicOwned(ctx, owned, dryRun); err != nil {
			return t, err
		}
	}
	if changes && !dryRun {
		u.recordOwnership(owned)
	}
	counts := now.state.Counts()
	return kctlmsg.RegistryTopic{
		Name: u.o.Topic, Exists: !now.topic.IsZero(), Owned: now.owned != (changes && dryRun), Changed: changes,
		Subjects: counts.Subjects, Versions: counts.Versions, Skipped: counts.Skipped,
	}, nil
}

// setTopicOwned records whether Karst owns the topic, and returns once the topic's leader has
// applied the change.
func (s *Service) setTopicOwned(ctx context.Context, owned, dryRun bool) (now *snapshot, err error) {
	if err := retry(ctx, func() error {
		if owned {
			if err := s.checkNoOtherRegistry(ctx); err != nil {
				return err
			}
		}
		err := s.o.Topics.SetOwned(ctx, owned, dryRun)
		if errors.As(err, new(*controller.RequestError)) || errors.As(err, new(*metadata.IngestingError)) {
			return state.Errorf(state.CodeNotPermitted, "%v", err)
		}
		return err
	}); err != nil {
		return nil, err
	}
	err = retry(ctx, func() (err error) {
		if now, err = s.copy.catchUpWithLeader(ctx, false); err == nil && !dryRun && now.owned != owned {
			return errors.New("the leader of the schemas topic has not applied the change yet")
		}
		return err
	})
	if err == nil && !dryRun {
		s.o.Logger.Info("the owner of the schema registry's topic has changed", "topic", s.o.Topic, "karst", owned)
	}
	return now, err
}

// checkNoOtherRegistry returns an error if another schema registry is running on this cluster. It
// requires a response from every group coordinator, since one that does not respond may be
// coordinating that registry's group.
func (s *Service) checkNoOtherRegistry(ctx context.Context) error {
	if err := s.o.Barrier(ctx); err != nil {
		return err
	}
	offsets, ok := s.o.Replicas.Image().Topic(metadata.OffsetsTopic)
	if !ok {
		return nil
	}
	asked := map[metadata.BrokerID]bool{}
	for i := range offsets.Partitions {
		id := offsets.Partitions[i].Leader
		if asked[id] {
			continue
		}
		asked[id] = true
		groups, err := s.registryGroupsAt(ctx, id)
		if err != nil {
			return fmt.Errorf("cannot determine whether another registry is running: failed to list the groups on "+
				"%s-%d: %w", offsets.Name, i, err)
		}
		if len(groups) > 0 {
			return state.Errorf(state.CodeNotPermitted, "Another schema registry is running: group %s has active "+
				"members. Stop all instances of that registry first.", strings.Join(groups, " and "))
		}
	}
	return nil
}

func (s *Service) registryGroupsAt(ctx context.Context, id metadata.BrokerID) (groups []string, err error) {
	var a *wire.PbSchemaGroups
	switch id {
	case metadata.NoBroker:
		return nil, errors.New("the partition has no leader")
	case s.o.Self:
		a = s.localRegistryGroups()
	default:
		a, err = wire.SchemaRegistryGroupsRPC.Call(ctx, s.o.Peers, id, &emptypb.Empty{})
	}
	if a.GetFailure() != "" {
		err = errors.New(a.GetFailure())
	}
	return a.GetGroups(), err
}

func (s *Service) localRegistryGroups() *wire.PbSchemaGroups {
	a := &wire.PbSchemaGroups{}
	if err := s.o.Groups(func(g *group.Group) {
		if g.ProtocolType() == otherRegistryProtocol && g.State() != group.Empty && g.State() != group.Dead {
			a.Groups = append(a.Groups, g.ID())
		}
	}); err != nil {
		a.Failure = err.Error()
	}
	slices.Sort(a.Groups)
	return a
}
