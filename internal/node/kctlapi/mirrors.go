package kctlapi

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// catchUpTimeout limits how long a request for a mirror's status waits for the newest metadata.
// After that, the status is built from the metadata that this broker has.
const catchUpTimeout = time.Second

// mirrorAPIs returns the routes for mirrors. Requests that change a mirror have their own workers,
// because they wait for a source cluster that may not respond.
func (h *Handlers) mirrorAPIs() []protocol.API {
	busy := broker.ToKctlFailure(kctlmsg.ErrBusy)
	return []protocol.API{
		kctlmsg.DescribeMirrors.QueuedAPIWithCall(h.Workers, kctlmsg.DescribeMirrorsResponse{Failure: busy}, h.describeMirrors),
		kctlmsg.MirrorOrigins.QueuedAPIWithCall(h.Workers, kctlmsg.MirrorOriginsResponse{Failure: busy}, h.mirrorOrigins),
		kctlmsg.CompareMirror.QueuedAPIWithCall(h.Workers, kctlmsg.CompareMirrorResponse{Failure: busy}, h.compareMirror),
		kctlmsg.CreateMirror.QueuedAPI(h.MirrorWorkers, kctlmsg.MirrorPlan{Failure: busy}, h.createMirror),
		kctlmsg.ChangeMirror.QueuedAPI(h.MirrorWorkers, kctlmsg.ChangeMirrorResponse{Failure: busy}, h.changeMirror),
		kctlmsg.MirrorFailback.QueuedAPI(h.MirrorWorkers, kctlmsg.FailbackState{Failure: busy}, h.rollBackMirror),
	}
}

func (h *Handlers) describeMirrors(
	ctx context.Context, c *protocol.Call, q kctlmsg.DescribeMirrorsRequest,
) kctlmsg.DescribeMirrorsResponse {
	if _, known := h.o.Quorum.Leader(); known && q.Name != "" {
		limited, cancel := context.WithTimeout(ctx, catchUpTimeout)
		_ = h.o.Quorum.Barrier(limited) // an older status is better than none
		cancel()
	}
	resp := h.o.Mirrors.Status(ctx, q)
	if q.Name != "" && len(resp.Mirrors) == 0 {
		resp.Failure = broker.ToKctlFailure(&mirror.NotFoundError{Name: q.Name})
	}
	for i := range resp.Mirrors {
		resp.Mirrors[i].Address = bootstrapList(h.o.Quorum.Image(), c.Conn().Listener)
		hideMirror(&resp.Mirrors[i], h.o.Authorizer.Caller(c))
	}
	return resp
}

// mirrorOrigins fails unless it has the newest metadata, because the caller removes and withholds
// permissions based on the response.
func (h *Handlers) mirrorOrigins(ctx context.Context, c *protocol.Call, q kctlmsg.MirrorOriginsRequest) kctlmsg.MirrorOriginsResponse {
	limited, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	if err := h.o.Quorum.Barrier(limited); err != nil {
		return kctlmsg.MirrorOriginsResponse{Failure: broker.ToKctlFailure(err)}
	}
	origins, who := mirror.OriginsForRequest(h.o.Quorum.Image(), q), h.o.Authorizer.Caller(c)
	isHidden := func(t kctlmsg.MirrorOriginTopic) bool { return !who.MayDescribe(acl.Topic, t.Name) }
	if slices.ContainsFunc(origins.Topics, isHidden) { // the filters may name such a topic
		origins.Topics, origins.Filters = slices.DeleteFunc(origins.Topics, isHidden), nil
	}
	for i, t := range origins.Topics {
		origins.Topics[i].Groups = slices.DeleteFunc(slices.Clone(t.Groups), func(group string) bool {
			return !who.MayDescribe(acl.Group, group)
		})
	}
	if !who.HasPermission(acl.DescribeConfigs, acl.Cluster, acl.ClusterResourceName) {
		origins.Rules = slices.DeleteFunc(origins.Rules, func(r mirror.OriginRule) bool {
			_, isQuota := r.SecurityRecord.(metadata.Quota)
			return isQuota
		})
	}
	return origins.Encode()
}

// bootstrapList returns a bootstrap.servers value with the addresses of up to three brokers on a
// listener.
func bootstrapList(im *metadata.Image, listener string) string {
	var list []string
	for _, b := range im.Brokers() {
		i := slices.IndexFunc(b.Endpoints, func(e metadata.Endpoint) bool { return e.Name == listener })
		if i >= 0 && !b.Fenced && len(list) < 3 {
			list = append(list, net.JoinHostPort(b.Endpoints[i].Host, strconv.Itoa(int(b.Endpoints[i].Port))))
		}
	}
	return strings.Join(list, ",")
}

// createMirror and changeMirror do not filter names by ACLs: they require Alter on the cluster,
// with which a user can grant any permission anyway.
func (h *Handlers) createMirror(ctx context.Context, q kctlmsg.CreateMirrorRequest) kctlmsg.MirrorPlan {
	plan, err := h.o.Mirrors.Create(ctx, q)
	plan.Failure = broker.ToKctlFailure(err)
	return plan
}

func (h *Handlers) changeMirror(ctx context.Context, q kctlmsg.ChangeMirrorRequest) kctlmsg.ChangeMirrorResponse {
	resp, err := h.o.Mirrors.ChangeMirror(ctx, q)
	resp.Failure = broker.ToKctlFailure(err)
	return resp
}

func (h *Handlers) rollBackMirror(ctx context.Context, q kctlmsg.FailbackRequest) kctlmsg.FailbackState {
	state, err := h.o.Mirrors.FailbackStep(ctx, q)
	state.Failure = broker.ToKctlFailure(err)
	return state
}

// hideMirror removes the names that the caller's ACLs hide. The entries and their states stay, as
// in hideLogs.
func hideMirror(m *kctlmsg.Mirror, who caller) {
	hides := false
	for i, t := range m.Topics {
		if !who.MayDescribe(acl.Topic, t.Name) {
			hides = true
			m.Topics[i] = kctlmsg.MirrorTopic{
				Name: kctlmsg.HiddenName, State: t.State, MirrorLag: t.MirrorLag, LateRecords: t.LateRecords,
			}
			m.Settings[mirror.TopicsInclude] = kctlmsg.HiddenName // it may name the topic
		}
	}
	for i, name := range m.LateTopics {
		if !who.MayDescribe(acl.Topic, name) {
			m.LateTopics[i] = kctlmsg.HiddenName
		}
	}
	for _, notes := range [][]kctlmsg.MirrorNote{m.Waiting, m.Skipped, m.MissingPermissions} {
		for i, n := range notes {
			if n.Topic != "" && !who.MayDescribe(acl.Topic, n.Topic) || n.Group != "" && !who.MayDescribe(acl.Group, n.Group) ||
				hides && n.Kind == kctlmsg.MirrorNoteFreezeFailed { // its advice can name any topic
				notes[i] = kctlmsg.MirrorNote{Text: "details are hidden because you are not authorized to describe " +
					"the topic or group"}
				if n.Kind != "" {
					notes[i].Kind, notes[i].Topic = n.Kind, kctlmsg.HiddenName
				}
			}
		}
	}
}

// compareMirror shows values of settings and quotas, so it needs the permissions of the Kafka
// requests that show them.
func (h *Handlers) compareMirror(ctx context.Context, c *protocol.Call, q kctlmsg.CompareMirrorRequest) kctlmsg.CompareMirrorResponse {
	who := h.o.Authorizer.Caller(c)
	var err error
	if q.QuotasKnown {
		err = who.Authorize(acl.DescribeConfigs, acl.Cluster, acl.ClusterResourceName)
	}
	for i := 0; err == nil && i < len(q.Topics); i++ {
		err = who.Authorize(acl.DescribeConfigs, acl.Topic, q.Topics[i].Name)
	}
	for i := 0; err == nil && i < len(q.Groups); i++ {
		err = who.Authorize(acl.DescribeConfigs, acl.Group, q.Groups[i].Name)
	}
	var found []kctlmsg.MirrorFinding
	if err == nil {
		found, err = h.o.Mirrors.CompareWithSource(ctx, q)
	}
	var missing []kctlmsg.UnmirroredItem
	if err == nil && q.Missing {
		missing, err = h.o.Mirrors.FindMissingResources(ctx, q.Name, q.Patterns)
		missing = hideMissing(missing, who)
	}
	return kctlmsg.CompareMirrorResponse{Failure: broker.ToKctlFailure(err), Findings: found, Missing: missing}
}

// hideMissing empties the entries with names that the caller's ACLs hide. It never returns nil.
func hideMissing(all []kctlmsg.UnmirroredItem, who caller) []kctlmsg.UnmirroredItem {
	hides := func(t acl.ResourceType, names []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return !who.MayDescribe(t, name) })
	}
	shown := []kctlmsg.UnmirroredItem{}
	for _, m := range all {
		if hides(acl.Topic, m.Topics) || hides(acl.Group, m.Groups) || hides(acl.TransactionalID, m.TransactionalIDs) {
			m = kctlmsg.UnmirroredItem{
				Kind: m.Kind, Unknown: m.Unknown, BlocksCutover: m.BlocksCutover,
				Text: "details are hidden because you are not authorized to describe the resource",
				Advice: "run the command as a user " +
					"with the Describe permission",
			}
		}
		shown = append(shown, m)
	}
	return shown
}
